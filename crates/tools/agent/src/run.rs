//! `holdfast run`: starts a command with secrets that the user may read.

use crate::auth::Keeper;
use crate::error::Error;
use crate::login::Login;
use crate::memory_files::MemoryFiles;
use crate::signals::{self, Signals};
use crate::sources::{FetchError, Query, Sources, fields};
use crate::supervise::{OnChange, Supervisor, Variables};
use crate::variable_names;
use holdfast_client::Client;
use holdfast_os::Signal;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use zeroize::Zeroizing;

/// How often secrets without a lease are read again with `--watch`, even if the cluster reports no change.
pub(crate) const INTERVAL: Duration = Duration::from_secs(30);
/// A command that gets secrets does not need the token that can read more.
pub(crate) const TOKENS: [&str; 2] = ["HOLDFAST_TOKEN", "VAULT_TOKEN"];

/// When output is masked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Masking {
    /// Unless it goes to a terminal, so that programs can use it.
    Automatic,
    /// Always. Programs then do not see a terminal.
    Always,
    /// Never.
    Never,
}

/// A variable for one key of a secret.
#[derive(Clone)]
pub struct Variable {
    /// Name of the variable.
    pub name: String,
    /// Path of the secret.
    pub path: String,
    /// Key in the secret.
    pub key: String,
    /// Whether the user has chosen the name. One from a project file is checked like the keys of secrets.
    pub is_trusted: bool,
}

/// A secret of which each key becomes a variable.
pub struct SecretSource {
    /// Path of the secret.
    pub path: String,
    /// Whether the command also runs if the secret is missing or denied.
    pub is_optional: bool,
}

/// What to run.
pub struct RunOptions {
    /// The program and its arguments.
    pub command: Vec<OsString>,
    /// Later ones override earlier ones.
    pub secrets: Vec<SecretSource>,
    /// Single variables.
    pub variables: Vec<Variable>,
    /// Begins the names of variables for `secrets`.
    pub prefix: String,
    /// Whether these names are in upper case.
    pub uppercase: bool,
    /// Variables that `secrets` may set although they control programs or are inherited. A `*` at
    /// either end matches any text.
    pub allowed: Vec<String>,
    /// Whether secrets are files in memory instead of variables.
    pub files: bool,
    /// Masking of the output.
    pub masking: Masking,
    /// What happens when a secret changes: `restart`, the name of a signal, or nothing.
    pub on_change: Option<String>,
    /// Whether the command inherits the user's token.
    pub keeps_token: bool,
}

/// Runs the command to its end and returns its exit code.
///
/// # Errors
/// When a secret cannot be read or the command cannot be started.
pub async fn run(client: Client, options: &RunOptions) -> Result<u8, Error> {
    let on_change = on_change(options)?;
    let (sender, login) = Login::channel();
    sender.replace(&client);
    let watches = on_change != OnChange::Nothing;
    let sources = Sources::new(login, watches.then_some(INTERVAL));
    let done = async {
        let changes = sources.changes();
        let variables = collect(&sources, options).await?;
        let mut signals = Signals::listen()?;
        let mut tasks = JoinSet::new();
        if watches || sources.has_leases().await {
            tasks.spawn(Arc::clone(&sources).keep_fresh());
            tasks.spawn(async move { drop(Keeper::of_token(client, sender).keep().await) });
        }
        let masks = |is_terminal: bool| match options.masking {
            Masking::Automatic => !is_terminal,
            Masking::Always => true,
            Masking::Never => false,
        };
        let supervisor = Supervisor {
            command: &options.command,
            removed: if options.keeps_token { &[] } else { &TOKENS },
            files: options.files.then(MemoryFiles::create).transpose()?,
            output: [None; 2],
            masks_stdout: masks(io::stdout().is_terminal()),
            masks_stderr: masks(io::stderr().is_terminal()),
            on_change,
        };
        let collect = async || collect(&sources, options).await;
        let code = supervisor.run(variables, changes, &mut signals, collect).await;
        tasks.shutdown().await;
        code
    };
    let code = done.await;
    // After a failure too, because some secrets may have been read.
    sources.end_leases().await;
    code
}

fn on_change(options: &RunOptions) -> Result<OnChange, Error> {
    match options.on_change.as_deref() {
        None => Ok(OnChange::Nothing),
        Some("restart") => Ok(OnChange::Restart(Signal::TERM)),
        Some(name) => {
            let signal = signals::by_name(name)
                .ok_or_else(|| Error::invalid(format!("{name} is not a signal")))?;
            if !options.files {
                return Err(Error::invalid(
                    "the environment variables of a running command cannot change: use --files with a signal, or --watch to restart it",
                ));
            }
            Ok(OnChange::Signal(signal))
        }
    }
}

/// The value of a variable, and the secret that has it.
struct Assignment<'a> {
    path: &'a str,
    value: Json,
    /// Whether the user has chosen the name, and not a secret's writer or a project file.
    is_trusted: bool,
}

/// Later secrets override earlier ones, and single variables override all secrets.
async fn collect(sources: &Sources, options: &RunOptions) -> Result<Variables, Error> {
    let mut all = BTreeMap::new();
    for SecretSource { path, is_optional } in &options.secrets {
        let body = match sources.get(&Query::Read(path.clone())).await {
            Err(FetchError::Missing(_)) if *is_optional => continue,
            Err(FetchError::Call { source, .. })
                if *is_optional && source.status() == Some(403) =>
            {
                tracing::warn!(path, "leaving out an optional secret that you may not read");
                continue;
            }
            body => body?,
        };
        let fields = fields(&body)
            .ok_or_else(|| Error::invalid(format!("{path} is not a secret with keys")))?;
        let mut own = BTreeMap::new();
        for (key, value) in fields {
            let name = variable_name(options, key);
            if own.contains_key(&name) {
                return Err(Error::invalid(format!(
                    "two keys of {path} would set {name}: rename one"
                )));
            }
            own.insert(name, Assignment { path, value: value.clone(), is_trusted: false });
        }
        all.extend(own);
    }
    for Variable { name, path, key, is_trusted } in &options.variables {
        let body = sources.get(&Query::Read(path.clone())).await?;
        let value = fields(&body)
            .and_then(|fields| fields.get(key))
            .ok_or_else(|| Error::invalid(format!("{path} has no key {key}")))?;
        let assignment = Assignment { path, value: value.clone(), is_trusted: *is_trusted };
        if all.insert(name.clone(), assignment).is_some_and(|earlier| earlier.is_trusted) {
            return Err(Error::invalid(format!("--env sets {name} twice")));
        }
    }
    check_names(options, &all)?;
    Ok(all.into_iter().map(|(name, assignment)| (name, text(&assignment.value))).collect())
}

/// Names all refused variables at once.
fn check_names(options: &RunOptions, all: &BTreeMap<String, Assignment<'_>>) -> Result<(), Error> {
    let (mut lines, mut names) = (Vec::new(), Vec::new());
    for (name, Assignment { path, value, .. }) in all.iter().filter(|(_, it)| !it.is_trusted) {
        // A project file can give a variable any name, so the prefix does not show that it is the caller's.
        let is_single = options.variables.iter().any(|single| single.name == *name);
        let has_prefix = !options.prefix.is_empty() && !is_single;
        if let Err((name, effect)) =
            check_name(options, (name, has_prefix), value, |name| std::env::var_os(name))
        {
            lines.push(format!("{path} has a key that would set {name}, which {effect}."));
            names.push(name);
        }
    }
    if names.is_empty() {
        return Ok(());
    }
    let (lines, names) = (lines.join("\n"), names.join(","));
    Err(Error::invalid(format!(
        "{lines}\nTo allow that, add `--allow-env {names}`; or choose the names with --prefix or --env"
    )))
}

fn text(value: &Json) -> Zeroizing<String> {
    Zeroizing::new(match value {
        Json::String(text) => text.clone(),
        other => other.to_string(),
    })
}

fn variable_name(options: &RunOptions, key: &str) -> String {
    let valid = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    let mut name: String = options.prefix.chars().chain(key.chars()).map(valid).collect();
    if options.uppercase {
        name.make_ascii_uppercase();
    }
    if name.starts_with(|c: char| c.is_ascii_digit()) {
        name.insert(0, '_');
    }
    name
}

/// Refuses a name that a secret's writer has chosen, if it would give them control of the command.
/// Those who may write a secret are not always those who may run programs where it is read.
fn check_name(
    options: &RunOptions,
    (name, has_prefix): (&str, bool),
    value: &Json,
    inherited: impl Fn(&str) -> Option<OsString>,
) -> Result<(), (String, &'static str)> {
    // With files, `SSL_CERT` sets `SSL_CERT_FILE` to a file with the writer's content.
    let name = if options.files { format!("{name}_FILE") } else { name.to_owned() };
    let mut allowed = options.allowed.iter();
    if allowed.any(|pattern| variable_names::matches(pattern, &name)) {
        return Ok(());
    }
    let effect = match variable_names::effect(&name, has_prefix) {
        Some(effect) => effect,
        None if inherited(&name).is_some_and(|old| old != text(value).as_str()) => {
            "is already set in the environment"
        }
        None => return Ok(()),
    };
    Err((name, effect))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> RunOptions {
        RunOptions {
            command: Vec::new(),
            secrets: Vec::new(),
            variables: Vec::new(),
            prefix: String::new(),
            uppercase: false,
            allowed: Vec::new(),
            files: false,
            masking: Masking::Automatic,
            on_change: None,
            keeps_token: false,
        }
    }

    /// Whether a key with the value `new` is accepted in an environment with two variables.
    fn is_accepted(options: &RunOptions, key: &str) -> bool {
        let inherited = |name: &str| match name {
            "API_URL" => Some("old".into()),
            "SAME" => Some("new".into()),
            _ => None,
        };
        let name = variable_name(options, key);
        check_name(options, (&name, !options.prefix.is_empty()), &"new".into(), inherited).is_ok()
    }

    #[test]
    fn keys_become_names_of_variables() {
        let mut options = options();
        assert_eq!(variable_name(&options, "db-password"), "db_password");
        assert_eq!(variable_name(&options, "1st"), "_1st");
        options.uppercase = true;
        options.prefix = "app_".to_owned();
        assert_eq!(variable_name(&options, "path"), "APP_PATH");
    }

    #[test]
    fn writer_cannot_control_the_command() {
        let options = options();
        let refused = "LD_PRELOAD GIT_CONFIG_COUNT npm_config_script-shell path https-proxy Http_Proxy NO_PROXY \
            SSL_CERT_FILE CURL_CA_BUNDLE REQUESTS_CA_BUNDLE VAULT_ADDR HOLDFAST_CACERT KUBECONFIG DOCKER_HOST \
            AWS_ENDPOINT_URL_S3 AWS_CONFIG_FILE GOOGLE_APPLICATION_CREDENTIALS PGSSLMODE SOME_TOOL_OPTS API_URL \
            NODE_OPTIONS NODE_PATH SSH_AUTH_SOCK SSH_ASKPASS VAULT_TOKEN HOLDFAST_TOKEN";
        for key in refused.split(' ') {
            assert!(!is_accepted(&options, key), "{key}");
        }
        let accepted = "user password host ca_cert DATABASE_URL PGPASSWORD AWS_SECRET_ACCESS_KEY AWS_REGION \
            AZURE_CLIENT_SECRET GITHUB_TOKEN TF_VAR_password DOCKER_PASSWORD PROXY_PASSWORD SAME \
            NODE_ENV NODE_AUTH_TOKEN SSH_PRIVATE_KEY CARGO_REGISTRY_TOKEN GIT_PASSWORD";
        for key in accepted.split(' ') {
            assert!(is_accepted(&options, key), "{key}");
        }
    }

    #[test]
    fn whole_name_of_the_variable_is_checked() {
        let mut options = options();
        options.files = true;
        assert!(!is_accepted(&options, "SSL_CERT") && is_accepted(&options, "path"));
        options.files = false;
        options.prefix = "AWS_".to_owned();
        assert!(!is_accepted(&options, "CA_BUNDLE") && is_accepted(&options, "ACCESS_KEY_ID"));
        options.prefix = "APP_".to_owned();
        assert!(is_accepted(&options, "HTTPS_PROXY"));
    }

    #[test]
    fn caller_can_allow_names() {
        let mut options = options();
        options.allowed = vec!["API_URL".to_owned(), "VAULT_*".to_owned()];
        assert!(is_accepted(&options, "API_URL") && is_accepted(&options, "VAULT_ADDR"));
        assert!(!is_accepted(&options, "HTTPS_PROXY"));
        options.allowed = vec!["*".to_owned()];
        assert!(is_accepted(&options, "HTTPS_PROXY"));
    }

    #[test]
    fn signal_on_change_needs_files() {
        let mut options = options();
        options.on_change = Some("HUP".to_owned());
        assert!(on_change(&options).is_err());
        options.files = true;
        assert_eq!(on_change(&options).unwrap(), OnChange::Signal(Signal::HUP));
        options.on_change = Some("nonsense".to_owned());
        assert!(on_change(&options).is_err());
    }
}
