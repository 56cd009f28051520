//! Tests that the groups and examples match the commands.

use crate::commands::SERVER_COMMANDS;
use clap::Command;
use holdfast_cli::dialect::Dialect;
use holdfast_cli::help::{EXAMPLES, GROUPS, command};

#[test]
fn clap_definition_is_valid() {
    command(SERVER_COMMANDS, Dialect::Holdfast).debug_assert();
}

#[test]
fn each_visible_command_is_in_exactly_one_group() {
    let root = command(SERVER_COMMANDS, Dialect::Holdfast);
    let mut visible: Vec<_> =
        root.get_subcommands().filter(|one| !one.is_hide_set()).map(Command::get_name).collect();
    let mut grouped: Vec<_> = GROUPS.iter().flat_map(|group| group.1.split(' ')).collect();
    visible.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, visible);
}

#[test]
fn examples_belong_to_a_command_and_parse() {
    let root = command(SERVER_COMMANDS, Dialect::Holdfast);
    for line in EXAMPLES.replace("\\\n", "").lines() {
        if let Some(path) = line.strip_prefix('[') {
            let mut names = path.trim_end_matches(']').split(' ');
            let found = names.try_fold(&root, Command::find_subcommand);
            let examples = found.and_then(Command::get_after_long_help);
            assert!(examples.is_some(), "{line}");
        }
        for call in line.split("holdfast ").skip(1) {
            let call = call.split(['|', '<', '>', '&', ')']).next().unwrap();
            let args = ["holdfast"].into_iter().chain(call.split_whitespace());
            let parsed = root.clone().try_get_matches_from(args);
            parsed.unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }
}
