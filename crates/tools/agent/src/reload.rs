//! Keeps the agent's templates written, reports the first time, and replaces them at SIGHUP.
//!
//! A reload keeps the token and the leases, so a template gets the same dynamic credentials as before.

use crate::config::Config;
use crate::error::{Error, chain};
use crate::login::Login;
use crate::signals::Signals;
use crate::sources::Sources;
use crate::{OutputFile, WriteMode, socket, writer};
use holdfast_os::Signal;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Notify;

/// Refuses a ready file that would never be created.
pub(crate) fn check_ready_file(config: &Config) -> Result<(), Error> {
    let is_wrapped = config.auto_auth.as_ref().is_some_and(|auth| auth.wrap_ttl.is_some());
    if config.ready_file.is_some() && (config.exits_after_auth || is_wrapped) {
        return Err(Error::invalid(
            "--ready-file does not work with exit_after_auth or a method's wrap_ttl",
        ));
    }
    Ok(())
}

/// Returns only with an error. `login` is that of an agent that has one.
pub(crate) async fn keep_written(
    mut config: Arc<Config>,
    sources: Arc<Sources>,
    login: Option<Login>,
    mut signals: Signals,
) -> Result<u8, Error> {
    let (written, ready_file) = (Notify::new(), config.ready_file.clone());
    let ready = async {
        if let Some(login) = &login {
            login.client().await;
        }
        written.notified().await;
        ready_file.as_deref().map_or(Ok(()), create)?;
        std::future::pending().await
    };
    let write = async {
        loop {
            let next = next_config(&config.paths, login.is_some(), &mut signals);
            config = Arc::new(writer::write_templates(&config, &sources, &written, next).await?);
        }
    };
    tokio::select! {
        failed = ready => failed,
        failed = write => failed,
    }
}

fn create(file: &Path) -> Result<(), Error> {
    OutputFile::save(file, WriteMode::Public, "")
        .map_err(Error::io(format!("write {}", file.display())))
}

/// Waits for a SIGHUP at which the configuration is valid.
async fn next_config(paths: &[PathBuf], has_login: bool, signals: &mut Signals) -> Config {
    let load = || {
        let mut config = Config::load(paths)?;
        if !has_login && !config.templates.is_empty() {
            return Err(Error::invalid("templates need a login, for which the agent must restart"));
        }
        config.load_templates().map(|()| config)
    };
    loop {
        if signals.next().await != Signal::HUP {
            continue;
        }
        socket::reload_certificates();
        match load() {
            Ok(config) => {
                tracing::info!(
                    "reloaded the templates and certificates; other settings need a restart"
                );
                return config;
            }
            Err(error) => tracing::error!(error = chain(&error), "keeping the previous templates"),
        }
    }
}
