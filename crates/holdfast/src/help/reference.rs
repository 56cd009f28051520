//! Generates `docs/reference/cli.md` from the clap definitions.

use crate::commands::SERVER_COMMANDS;
use clap::{Arg, Command};
use holdfast_cli::dialect::Dialect;
use holdfast_cli::help::{OVERVIEW, command, groups, summary};

const INTRODUCTION: &str = "# CLI reference

<!-- Generated. To update: HOLDFAST_UPDATE_DOCS=1 cargo test -p holdfast reference -->

The `holdfast` binary is the server, the agent and the client. `holdfast help COMMAND` and the
[man pages](#holdfast-man) contain the same text as this page. As in Vault's CLI, long options also
work with a single dash, such as `-mount=secret`.
";

/// Escapes Markdown outside of code spans.
fn escaped(text: &str) -> String {
    let escape = |(index, part): (usize, &str)| match index % 2 {
        0 => part.replace('*', "\\*").replace('<', "\\<"),
        _ => part.to_owned(),
    };
    let parts: Vec<_> = text.split('`').enumerate().map(escape).collect();
    parts.join("`")
}

fn row(name: &str, text: &str) -> String {
    let [name, text] = [name, &escaped(text)].map(|cell| cell.replace('|', "\\|"));
    format!("| {name} | {} |\n", text.replace("\n\n", " "))
}

fn table(title: &str, rows: impl Iterator<Item = String>) -> String {
    match rows.collect::<String>() {
        rows if rows.is_empty() => rows,
        rows => format!("\n| {title} | Description |\n|---|---|\n{rows}"),
    }
}

fn link(command: &Command) -> String {
    let name = command.get_bin_name().unwrap();
    let link = format!("[`{name}`](#{})", name.replace(' ', "-"));
    row(&link, &format!("{}.", summary(command)))
}

fn argument(arg: &Arg) -> String {
    let short = arg.get_short().map(|short| format!("`-{short}`, "));
    let help = arg.get_long_help().or(arg.get_help()).expect("a help text");
    let mut text = format!("{}.", help.to_string().trim_end_matches('.'));
    let mut note = |label: &str, values: Vec<String>| {
        if values.iter().any(|value| !value.is_empty()) {
            text += &format!(" {label}: `{}`.", values.join("`, `"));
        }
    };
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values().into_iter();
        note("Values", values.map(|one| one.get_name().into()).collect());
        let defaults = arg.get_default_values().iter();
        note("Default", defaults.map(|one| one.display().to_string()).collect());
    }
    let variable = arg.get_env().map(|name| name.display().to_string());
    note("Environment variable", Vec::from_iter(variable));
    let aliases = arg.get_all_aliases().into_iter().flatten();
    note("Alias", aliases.map(|name| format!("--{name}")).collect());
    row(&format!("{}`{arg}`", short.unwrap_or_default()), &text)
}

fn arguments(command: &Command, is_shown: impl Fn(&Arg) -> bool) -> String {
    let is_listed = |arg: &&Arg| is_shown(arg) && !arg.is_hide_set() && arg.get_id() != "help";
    let listed = command.get_arguments().filter(is_listed);
    table("Argument", listed.map(argument))
}

/// A command and its subcommands.
fn section(command: &Command) -> String {
    let mut page = format!("\n### {}\n", command.get_bin_name().unwrap());
    let about = command.get_long_about().or(command.get_about());
    for text in about.expect("a description").to_string().split("\n\n") {
        page += &match text.strip_prefix("  ") {
            Some(code) => format!("\n```text\n{}\n```\n", code.replace("\n  ", "\n")),
            None => format!(
                "\n{}{}\n",
                escaped(text),
                if text.ends_with(['.', ':']) { "" } else { "." }
            ),
        };
    }
    let usage = command.clone().render_usage().to_string();
    page += &format!("\n```text\n{usage}\n```\n");
    page += &arguments(command, |arg| arg.get_help_heading().is_none());
    let children = || command.get_subcommands().filter(|one| !one.is_hide_set());
    page += &table("Subcommand", children().map(link));
    if let Some(examples) = command.get_after_long_help() {
        let lines = examples.to_string().replace("\n  ", "\n");
        page += &format!("\n{}\n```\n", lines.replacen('\n', "\n\n```sh\n", 1));
    }
    page.extend(children().map(section));
    page
}

/// Turns each list of the overview into a section with a table.
fn overview() -> String {
    let entry = |line: &str| {
        let (name, text) = line.trim().split_once(' ').unwrap();
        row(&format!("`{name}`"), &format!("{}.", text.trim()))
    };
    let paragraph = |text: &str| match text.split_once(":\n") {
        Some((title, list)) => {
            let rows = table(title.trim_end_matches('s'), list.lines().map(entry));
            format!("\n## {title}\n{rows}")
        }
        None => format!("\n{}\n", text.trim_end()),
    };
    OVERVIEW.replace("\n       ", " ").split("\n\n").map(paragraph).collect()
}

#[test]
fn cli_reference_is_current() {
    let mut root = command(SERVER_COMMANDS, Dialect::Holdfast).disable_help_subcommand(true);
    root.build();
    let mut page = format!("{INTRODUCTION}\n## Global options\n");
    page += &(arguments(&root, Arg::is_global_set) + &overview());
    for (title, commands) in groups(&root) {
        let links = table("Command", commands.iter().copied().map(link));
        page += &format!("\n## {title}\n{links}");
        page.extend(commands.into_iter().map(section));
    }
    let path = "../../docs/reference/cli.md";
    if std::env::var("HOLDFAST_UPDATE_DOCS").is_ok_and(|value| value == "1") {
        std::fs::write(path, &page).unwrap();
    }
    let is_current = std::fs::read_to_string(path).is_ok_and(|stored| stored == page);
    assert!(is_current, "{path} is stale: set HOLDFAST_UPDATE_DOCS=1");
}
