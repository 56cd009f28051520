//! `holdfast run`: starts a command with secrets.

use crate::failure::Failure;
use crate::session::Session;
use clap::Args;
use holdfast_agent::{Error, Masking, RunOptions, Variable};
use std::ffi::OsString;
use std::process::ExitCode;

/// Exit codes of a shell if a program cannot be started.
const EXIT_NOT_EXECUTABLE: u8 = 126;
const EXIT_NOT_FOUND: u8 = 127;

/// Run a command with secrets in its environment.
///
/// Values of secrets are replaced by ***** in its output, unless the output
/// goes to a terminal or they are as common as `true` or a port. Signals are passed on, and the exit code is that of the
/// command. Leases, such as database accounts, are renewed while it runs. At its
/// end they are revoked, if your token can update sys/leases/revoke. The command
/// does not inherit HOLDFAST_TOKEN and VAULT_TOKEN.
///
/// holdfast run --secret secret/app/db -- ./server
/// holdfast run --env PGPASSWORD=secret/app/db#password -- psql -h db
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Run {
    /// Secret of which each key becomes a variable. Can be repeated.
    #[arg(long, value_name = "PATH")]
    secret: Vec<String>,
    /// Variable for one key of a secret. Can be repeated.
    #[arg(long, value_name = "NAME=PATH#KEY", value_parser = variable)]
    env: Vec<Variable>,
    /// Begin the names of the variables for --secret with this.
    #[arg(long, value_name = "PREFIX", default_value = "")]
    prefix: String,
    /// Write the names of the variables for --secret in upper case.
    #[arg(long)]
    upper: bool,
    /// Let --secret set this variable, although it can load code, redirect traffic or change trust (such as PATH, HTTPS_PROXY or
    /// SSL_CERT_FILE), or is already set. A `*` at either end matches any text. Can be repeated.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    allow_env: Vec<String>,
    /// Put secrets into files in memory. NAME_FILE is the path of each, HOLDFAST_SECRETS_DIR their directory.
    #[arg(long)]
    files: bool,
    /// Restart the command when a secret changes; or with --files, send it this signal, such as --watch=HUP. This takes up to 30
    /// seconds, or one if your token has the rights for `holdfast watch`.
    #[arg(
        long,
        value_name = "SIGNAL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "restart"
    )]
    watch: Option<String>,
    /// Replace secrets in output to a terminal too. The command then does not see a terminal.
    #[arg(long, conflicts_with = "no_mask")]
    mask: bool,
    /// Do not replace secrets in the output.
    #[arg(long)]
    no_mask: bool,
    /// Let the command inherit HOLDFAST_TOKEN and VAULT_TOKEN.
    #[arg(long)]
    keep_token: bool,
    /// The command and its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

pub(super) fn variable(text: &str) -> Result<Variable, String> {
    let parts = text.split_once('=').and_then(|(name, rest)| {
        let (path, key) = rest.rsplit_once('#')?;
        Some((name, path, key))
    });
    match parts {
        // With --files, the name is that of a file.
        Some((name, path, key))
            if !name.is_empty() && !name.contains('/') && !path.is_empty() && !key.is_empty() =>
        {
            Ok(Variable {
                name: name.to_owned(),
                path: path.to_owned(),
                key: key.to_owned(),
            })
        }
        _ => Err("it must have the form NAME=PATH#KEY".to_owned()),
    }
}

impl Run {
    pub(crate) async fn run(self, session: &Session) -> Result<ExitCode, Failure> {
        holdfast_agent::start_logging("warn", session.out.is_json());
        let options = RunOptions {
            command: self.command,
            secrets: self.secret,
            variables: self.env,
            prefix: self.prefix,
            uppercase: self.upper,
            allowed: self.allow_env,
            files: self.files,
            masking: match (self.mask, self.no_mask) {
                (true, _) => Masking::Always,
                (_, true) => Masking::Never,
                _ => Masking::Automatic,
            },
            on_change: self.watch,
            keeps_token: self.keep_token,
        };
        let code = holdfast_agent::run(session.client.clone(), &options).await;
        Ok(ExitCode::from(code?))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let text = error.to_string();
        match error {
            Error::Call { source, .. } => {
                let mut failure = Self::from(source);
                failure.text = format!("{text}: {}", failure.text);
                failure
            }
            Error::Client(error) => Self::from(error),
            Error::Start { source, .. } => Self {
                code: if source.kind() == std::io::ErrorKind::NotFound {
                    EXIT_NOT_FOUND
                } else {
                    EXIT_NOT_EXECUTABLE
                },
                ..Self::local(format!("{text}: {source}"))
            },
            Error::Io { source, .. } => Self::local(format!("{text}: {source}")),
            Error::Invalid(text) => Self::local(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::variable;

    #[test]
    fn variables_name_path_and_key() {
        let one = variable("PW=secret/a=b#c#password").unwrap();
        assert_eq!(
            (one.name.as_str(), one.path.as_str(), one.key.as_str()),
            ("PW", "secret/a=b#c", "password")
        );
        for bad in [
            "",
            "PW",
            "PW=secret/a",
            "=a#b",
            "PW=#b",
            "PW=a#",
            "../PW=a#b",
        ] {
            assert!(variable(bad).is_err(), "{bad}");
        }
    }
}
