//! Completes the clap definitions for `--help`, man pages and the reference: groups and examples.

use crate::cli::Cli;
use crate::dialect::Dialect;
use crate::server_commands::ServerCommands;
use clap::{Command, CommandFactory};

/// The visible commands by task, separated by spaces.
pub const GROUPS: [(&str, &str); 9] = [
    ("Daily work", "login logout whoami kv run import elevate approvals approve reject"),
    ("Set up", "dev status app user apply diff namespace plugin"),
    ("Manage secrets", "secrets lease rotation sync migrate"),
    ("Call the API", "read write patch list delete watch unwrap path-help"),
    ("Deliver secrets", "agent proxy ssh-agent kubernetes"),
    ("Control access", "auth token policy access mfa device"),
    ("Audit and respond", "audit inventory unusual incident scan redact"),
    (
        "Operate a cluster",
        "server cluster operator ceremony gameday dashboard monitor debug version-history",
    ),
    ("About this program", "print version completion man"),
];
/// What `-h` shows of the commands, so that it fits a terminal of 24 lines and 80 columns.
const SHORT_HELP: &str = "
Daily work:
  login       Log in, and remember the server
  run         Run a command with the secrets of a project
  kv          Read, write, list, compare and export secrets
  import      Import a .env file, or secrets from another system
  elevate     Request temporary access
  approvals   List the requests to `approve` or `reject`
  whoami      Show who you are, and what you may do

Set up a team:
  app         Create an application with its environments and roles
  user        Invite and offboard people
  access      Show who has access to a secret
  audit       Search the audit log

Operate a cluster:
  status      Show whether a node is sealed, and its leader
  operator    Initialize, unseal, back up and check a cluster

`{name} --help` lists all commands. `{name} COMMAND --help` explains one.";
/// Examples come before the options, of which most are those of every command.
const WITH_EXAMPLES: &str =
    "{about-with-newline}\n{usage-heading} {usage}{after-help}\n\n{all-args}";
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

/// The same command line, for `-h` and for no arguments.
pub(crate) fn with_short_help(root: Command) -> Command {
    root.help_template(format!("{{usage-heading}} {{usage}}\n{SHORT_HELP}"))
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
        command =
            command.after_long_help(format!("Examples:\n  {lines}")).help_template(WITH_EXAMPLES);
    }
    command.mut_subcommands(|child| with_examples(child, &format!("{path} ")))
}
