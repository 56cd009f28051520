//! Completes the clap definitions for `--help`, man pages and the reference: groups and examples.

use crate::cli::Cli;
use crate::dialect::Dialect;
use crate::server_commands::ServerCommands;
use clap::{Command, CommandFactory};

/// The visible commands by task, separated by spaces.
pub const GROUPS: [(&str, &str); 8] = [
    ("Get started", "dev status login logout whoami print version completion man"),
    ("Manage secrets", "app kv secrets lease rotation sync import migrate"),
    ("Call the API", "read write patch list delete watch unwrap path-help"),
    ("Deliver secrets", "run agent proxy ssh-agent kubernetes"),
    ("Control access", "user auth token policy access mfa device elevate approvals approve reject"),
    ("Manage configuration", "namespace apply diff plugin"),
    ("Audit and respond", "audit inventory unusual incident scan redact"),
    (
        "Operate a cluster",
        "server cluster operator ceremony gameday dashboard monitor debug version-history",
    ),
];
/// The description of a program without the server.
const ABOUT_CLIENT: &str =
    "Client of the Holdfast secrets manager. Examples and messages call it `holdfast`";
/// Environment variables and exit codes.
pub const OVERVIEW: &str = include_str!("overview.txt");
/// Paragraphs that start with the name of a command in brackets.
pub const EXAMPLES: &str = include_str!("examples.txt");

/// The definition of the whole command line.
pub fn command(server: ServerCommands, dialect: Dialect) -> Command {
    let name = dialect.own_name();
    let root = server
        .declare_in(Cli::command().name(name))
        .mut_subcommands(|command| with_examples(command, ""));
    let styles = root.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    // clap has only one heading for all subcommands, so the template lists them.
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, commands) in groups(&root) {
        template += &format!("\n{header}{title}:{header:#}\n");
        for command in commands {
            let (name, summary) = (command.get_name(), summary(command));
            template += &format!("  {literal}{name:17}{literal:#}{summary}\n");
        }
    }
    template += &format!("\nRun `{name} help COMMAND` for details and examples.\n");
    template += &format!("\n{header}Global options:{header:#}\n{{options}}{{after-help}}");
    let root = root.help_template(template);
    if root.find_subcommand("server").is_some_and(Command::is_hide_set) {
        let lines = OVERVIEW.split_inclusive('\n');
        let overview: String = lines.filter(|line| !line.contains("(`server`)")).collect();
        return root.about(ABOUT_CLIENT).after_long_help(overview);
    }
    root.after_long_help(OVERVIEW)
}

pub fn groups(root: &Command) -> [(&'static str, Vec<&Command>); GROUPS.len()] {
    let find = |name| root.find_subcommand(name).filter(|one| !one.is_hide_set());
    GROUPS.map(|(title, names)| (title, names.split(' ').filter_map(find).collect()))
}

pub fn summary(command: &Command) -> String {
    command.get_about().unwrap_or_default().to_string().trim_end_matches('.').to_owned()
}

fn with_examples(mut command: Command, parent: &str) -> Command {
    let path = format!("{parent}{}", command.get_name());
    let heading = format!("[{path}]\n");
    let mut paragraphs = EXAMPLES.split("\n\n");
    if let Some(lines) = paragraphs.find_map(|text| text.strip_prefix(&heading)) {
        let lines = lines.trim_end().replace('\n', "\n  ");
        command = command.after_long_help(format!("Examples:\n  {lines}"));
    }
    command.mut_subcommands(|child| with_examples(child, &format!("{path} ")))
}
