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

/// Run a command with secrets in its environment variables.
///
/// Secrets in its output are masked with *****, unless the output is a terminal or the value is as
/// common as `true` or a port. Signals are forwarded, and the exit code is the command's. Leases
/// are renewed while it runs, and revoked when it exits if your token has `update` on
/// sys/leases/revoke. The command does not inherit HOLDFAST_TOKEN or VAULT_TOKEN.
#[derive(Args)]
pub(crate) struct Run {
    /// Set an environment variable for each field of this secret. Can be repeated.
    #[arg(long, value_name = "PATH")]
    secret: Vec<String>,
    /// Set an environment variable to one field of a secret. Can be repeated.
    #[arg(long, value_name = "NAME=PATH#KEY", value_parser = variable)]
    env: Vec<Variable>,
    /// Prefix for the variable names from --secret.
    #[arg(long, value_name = "PREFIX", default_value = "")]
    prefix: String,
    /// Convert the variable names from --secret to uppercase.
    #[arg(long)]
    upper: bool,
    /// Allow --secret to set a variable that is already set or is dangerous, such as PATH,
    /// HTTPS_PROXY or SSL_CERT_FILE. `*` at either end is a wildcard. Can be repeated.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    allow_env: Vec<String>,
    /// Pass secrets as in-memory files: NAME_FILE is each path, HOLDFAST_SECRETS_DIR the directory.
    #[arg(long)]
    files: bool,
    /// When a secret changes, restart the command, or with --files send a signal (--watch=HUP).
    /// Takes up to 30 seconds, or one second if your token may run `holdfast watch`.
    #[arg(
        long,
        value_name = "SIGNAL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "restart"
    )]
    watch: Option<String>,
    /// Mask secrets in terminal output too. The command then does not see a terminal.
    #[arg(long, conflicts_with = "no_mask")]
    mask: bool,
    /// Do not mask secrets in the output.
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
            Ok(Variable { name: name.to_owned(), path: path.to_owned(), key: key.to_owned() })
        }
        _ => Err("it must have the form NAME=PATH#KEY".to_owned()),
    }
}

impl Run {
    pub(crate) async fn run(self, session: &Session) -> Result<ExitCode, Failure> {
        if self.files && cfg!(not(target_os = "linux")) {
            return Err(Failure::local("--files needs Linux, for its tmpfs"));
        }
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
                Self::from(source).map_text(|why| format!("{text}: {why}"))
            }
            Error::Client(error) => Self::from(error),
            Error::Start { source, .. } => {
                let code = match source.kind() {
                    std::io::ErrorKind::NotFound => EXIT_NOT_FOUND,
                    _ => EXIT_NOT_EXECUTABLE,
                };
                Self::new(code, format!("{text}: {source}"))
            }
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
        for bad in ["", "PW", "PW=secret/a", "=a#b", "PW=#b", "PW=a#", "../PW=a#b"] {
            assert!(variable(bad).is_err(), "{bad}");
        }
    }
}
