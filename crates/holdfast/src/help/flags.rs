//! Walks the command tree for flags that would be accepted and then ignored.

use crate::commands::SERVER_COMMANDS;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Command, value_parser};
use holdfast_cli::dialect::Dialect;
use holdfast_cli::unused_flags::{Mode, UNUSED};

const DRY_RUNS: &str = include_str!("../../../../tests/tests/system/dry_runs.txt");

/// All commands with their full names, the root first.
fn commands(dialect: Dialect) -> Vec<(String, Command)> {
    let root = holdfast_cli::help::command(SERVER_COMMANDS, dialect);
    let (mut all, mut left) = (Vec::new(), vec![("holdfast".to_owned(), root)]);
    while let Some((path, command)) = left.pop() {
        let named = |child: &Command| (format!("{path} {child}"), child.clone());
        left.extend(command.get_subcommands().map(named));
        all.push((path, command));
    }
    all
}

/// Turns any argument into `--ID=TEXT`, and keeps its relations to others.
fn uniform(arg: &Arg) -> Arg {
    let id: &'static str = arg.get_id().to_string().leak();
    let named = arg.clone().long(id).alias(None).env(None).last(false);
    named.action(ArgAction::Set).num_args(1).value_parser(value_parser!(String))
}

/// The arguments that clap misses beside these; `None` if these conflict.
fn missing(command: &mut Command, flags: &[&String]) -> Option<Vec<String>> {
    let Err(error) = command.try_get_matches_from_mut(flags) else {
        return Some(Vec::new());
    };
    match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::ArgumentConflict, _) => None,
        (ErrorKind::MissingRequiredArgument, Some(ContextValue::Strings(all))) => Some(all.clone()),
        _ => panic!("{flags:?}: {error}"),
    }
}

/// clap drops a `requires` whose target conflicts with a given flag.
#[test]
fn no_flag_cancels_the_requirement_of_another() {
    let (mut checked, mut dropped) = (0, Vec::new());
    for (path, declared) in [Dialect::Holdfast, Dialect::Vault].map(commands).concat() {
        let args = declared.get_arguments().map(uniform);
        let command = Command::new("").no_binary_name(true).args(args);
        let command = &mut command.groups(declared.get_groups());
        let flags =
            Vec::from_iter(declared.get_arguments().map(|arg| format!("--{}=x", arg.get_id())));
        let always = missing(command, &[]).unwrap();
        for flag in &flags {
            let mut needed = missing(command, &[flag]).unwrap();
            needed.retain(|one| !always.contains(one));
            for (need, other) in
                needed.iter().flat_map(|need| flags.iter().map(move |other| (need, other)))
            {
                checked += 1;
                // The error lists dropped requirements too, as long as any other is missing.
                let mut line = vec![flag, other];
                let is = |shown: &str, flag: &str| {
                    shown.split([' ', '=']).next() == flag.split('=').next()
                };
                let rest = missing(command, &line).unwrap_or_default();
                line.extend(
                    flags
                        .iter()
                        .filter(|one| rest.iter().any(|shown| shown != need && is(shown, one))),
                );
                // A required group is shown as `<--a <a>|--b <b>>`.
                let mut choices = need.trim_start_matches('<').split('|');
                if !choices.any(|choice| is(choice, other))
                    && missing(command, &line).is_some_and(|all| !all.contains(need))
                {
                    dropped.push(format!("{path} {flag} {other}"));
                }
            }
        }
    }
    assert!(checked > 0 && dropped.is_empty(), "add conflicts: {dropped:#?}");
}

#[test]
fn every_dry_run_is_tested_beside_every_flag() {
    for (path, command) in commands(Dialect::Holdfast) {
        let flags = Vec::from_iter(command.get_arguments().filter_map(Arg::get_long));
        if flags.contains(&"dry-run") {
            let start = path.replace("holdfast ", "") + " ";
            let line = DRY_RUNS.lines().find(|line| line.starts_with(&start));
            let words = Vec::from_iter(line.unwrap_or_default().split([' ', '=']));
            for flag in flags.iter().map(|flag| format!("--{flag}")) {
                assert!(words.contains(&&*flag), "dry_runs.txt lacks {path} {flag}");
            }
        }
    }
}

#[test]
fn unused_flags_exist() {
    let all = commands(Dialect::Holdfast);
    for (end, flags, mode) in UNUSED {
        let others = match mode {
            Mode::Always => flags,
            Mode::With(ids)
            | Mode::Without(ids)
            | Mode::OutsideS3(ids)
            | Mode::OutsideBucket(ids) => ids,
        };
        let (_, command) = all.iter().find(|(path, _)| path.ends_with(end)).expect(end);
        for id in flags.split(' ').chain(others.split(' ')) {
            let mut args = command.get_arguments().chain(all[0].1.get_arguments());
            assert!(args.any(|arg| arg.get_id() == id), "{end}: {id}");
        }
    }
}
