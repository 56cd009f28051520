//! `holdfast completion` and `holdfast man`: generated from the definition of the command line.

use crate::failure::{Failure, cannot};
use crate::help;
use crate::output::Output;
use crate::server_commands::ServerCommands;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Command};
use clap_complete::Shell;
use holdfast_agent::{OutputFile, WriteMode};
use std::path::{Path, PathBuf};

/// Print a completion script for bash, zsh or fish.
#[derive(Args)]
pub(crate) struct Completion {
    /// Shell to generate the script for.
    #[arg(value_parser = PossibleValuesParser::new(["bash", "zsh", "fish"])
        .try_map(|name| name.parse::<Shell>()))]
    shell: Shell,
}

/// Print the holdfast(1) man page, or install the pages of all commands.
#[derive(Args)]
pub(crate) struct Man {
    /// Write one page per command and subcommand to this directory, which is created if needed.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

impl Completion {
    pub(super) fn run(self, server: ServerCommands, out: Output) -> Result<(), Failure> {
        // clap_complete would also offer the hidden commands.
        let all = help::command(server, out.dialect());
        let name = out.dialect().own_name();
        let mut visible = Command::new(name)
            .version(env!("CARGO_PKG_VERSION"))
            .args(all.get_arguments())
            .subcommands(all.get_subcommands().filter(|one| !one.is_hide_set()));
        // It panics if a write fails, as it does on a closed pipe.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut visible, name, &mut script);
        out.document(String::from_utf8_lossy(&script).trim_end())
    }
}

impl Man {
    pub(super) fn run(self, server: ServerCommands, out: Output) -> Result<(), Failure> {
        let mut root = help::command(server, out.dialect()).disable_help_subcommand(true);
        root.build();
        let Some(dir) = self.dir else {
            return out.document(page(&root)?.trim_end());
        };
        if dir.exists() && !dir.is_dir() {
            let text = format!("{} is not a directory", dir.display());
            return Err(Failure::local(text));
        }
        std::fs::create_dir_all(&dir).map_err(cannot("create", &dir))?;
        write_pages(&root, &dir)?;
        out.done(&format!("Wrote the man pages to {}", dir.display()))
    }
}

fn write_pages(command: &Command, dir: &Path) -> Result<(), Failure> {
    let name = command.get_display_name().unwrap_or(command.get_name());
    let file = dir.join(format!("{name}.1"));
    OutputFile::save(&file, WriteMode::Public, page(command)?).map_err(cannot("write", &file))?;
    let mut children = command.get_subcommands().filter(|one| !one.is_hide_set());
    children.try_for_each(|child| write_pages(child, dir))
}

fn page(command: &Command) -> Result<String, Failure> {
    let source = concat!("holdfast ", env!("CARGO_PKG_VERSION"));
    // clap_mangen's own synopsis lists the global flags, and omits the values of all flags.
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ").to_owned();
    let man = clap_mangen::Man::new(command.clone().override_usage(usage)).source(source);
    let mut roff = Vec::new();
    man.render(&mut roff)
        .map_err(|error| Failure::caused_by("cannot render the man page", &error))?;
    // Indented lines are examples and tables, which must not be refilled or hyphenated.
    let keep = |line: &str| match line.starts_with("  ") {
        true => format!(".nf\n{line}\n.fi\n"),
        false => format!("{line}\n"),
    };
    let page: String = String::from_utf8_lossy(&roff).lines().map(keep).collect();
    // clap_mangen puts all text after the options into one section.
    Ok(page
        .replace("EXTRA\nExamples:", "EXAMPLES")
        .replace("EXTRA\nEnvironment variables:", "ENVIRONMENT")
        .replace("\nExit codes:\n", ".SH EXIT STATUS\n"))
}
