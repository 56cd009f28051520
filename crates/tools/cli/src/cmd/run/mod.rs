//! `holdfast run`: starts a command with secrets.

mod project_file;
mod project_trust;

use crate::cli::EXIT_REFUSED;
use crate::failure::Failure;
use crate::output::print_stderr;
use crate::session::Session;
use clap::Args;
use holdfast_agent::{Error, Masking, RunOptions, SecretSource, Variable};
use project_file::ProjectFile;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

/// Exit codes of a shell if a program cannot be started.
const EXIT_NOT_EXECUTABLE: u8 = 126;
const EXIT_NOT_FOUND: u8 = 127;

/// Run a command with secrets in its environment variables.
///
/// Without --secret and --env, the project file .holdfast.toml names the secrets. It is in the
/// current directory or above it, and you approve its paths once. Later secrets override earlier
/// ones, and --env overrides them all.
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
    /// Read the project file also beside --secret or --env, or read this one (--project=FILE).
    #[arg(long, value_name = "FILE", num_args = 0..=1, require_equals = true, default_missing_value = project_file::NAME)]
    project: Option<PathBuf>,
    /// Replace `{env}` in the project file's paths with this name, in place of its `environment`.
    #[arg(long, value_name = "NAME")]
    environment: Option<String>,
    /// Use the project file without an approval, as a CI job must.
    #[arg(long)]
    trust_project: bool,
    /// Prefix for the variable names from whole secrets.
    #[arg(long, value_name = "PREFIX", default_value = "")]
    prefix: String,
    /// Convert the variable names from whole secrets to uppercase.
    #[arg(long)]
    upper: bool,
    /// Allow secrets to set a variable that is already set or is dangerous, such as PATH,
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
            Ok(Variable {
                name: name.to_owned(),
                path: path.to_owned(),
                key: key.to_owned(),
                is_trusted: true,
            })
        }
        _ => Err("it must have the form NAME=PATH#KEY".to_owned()),
    }
}

impl Run {
    /// The secrets and variables of the project file, and then those of the flags.
    async fn sources(
        &self,
        session: &Session,
    ) -> Result<(Vec<SecretSource>, Vec<Variable>), Failure> {
        let has_flags = !self.secret.is_empty() || !self.env.is_empty();
        let is_asked_for =
            self.project.is_some() || self.environment.is_some() || self.trust_project;
        let file = match &self.project {
            Some(file) if file.as_os_str() != project_file::NAME => Some(file.clone()),
            None if has_flags => None,
            _ => project_file::find()?,
        };
        let (mut secrets, mut variables) = (Vec::new(), Vec::new());
        match file {
            Some(file) => {
                let project = ProjectFile::read(&file)?;
                if !self.trust_project {
                    project_trust::require(&file, &project.summary())?;
                }
                (secrets, variables) =
                    project.resolve(session, self.environment.as_deref()).await?;
            }
            None if is_asked_for && has_flags && self.project.is_none() => {
                return Err(Failure::local(
                    "beside --secret or --env, the project file is read only with --project",
                ));
            }
            None if is_asked_for => {
                return Err(Failure::local(
                    "there is no .holdfast.toml in this directory or above it",
                ));
            }
            None if !has_flags => {
                print_stderr(
                    "warning: the command gets no secrets; name them in .holdfast.toml, or with --secret",
                );
            }
            None => {}
        }
        let required = |path: &String| SecretSource { path: path.clone(), is_optional: false };
        secrets.extend(self.secret.iter().map(required));
        variables.extend(self.env.iter().cloned());
        for (flag, is_set) in [("--prefix", !self.prefix.is_empty()), ("--upper", self.upper)] {
            if is_set && secrets.is_empty() {
                print_stderr(&format!("warning: {flag} has no effect without --secret"));
            }
        }
        Ok((secrets, variables))
    }

    pub(crate) async fn run(self, session: &Session) -> Result<ExitCode, Failure> {
        if self.files && cfg!(not(target_os = "linux")) {
            return Err(Failure::local("--files needs Linux, for its tmpfs"));
        }
        holdfast_agent::start_logging("warn", session.out.is_json());
        let (secrets, variables) = self.sources(session).await?;
        let options = RunOptions {
            command: self.command,
            secrets,
            variables,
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
            Error::Held(text) => Self::new(EXIT_REFUSED, text),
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
