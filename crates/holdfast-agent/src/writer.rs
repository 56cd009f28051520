//! Writes templates to files, and again when a secret has changed. Runs their commands after a change.

use crate::child::run_command;
use crate::config::{Config, EnvTemplate, FileTemplate, TemplateText};
use crate::error::Error;
use crate::file::Written;
use crate::pause;
use crate::sources::Sources;
use crate::supervise::Variables;
use crate::template::{RenderError, Source};
use holdfast_text::LineEnds;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use zeroize::Zeroizing;

/// Initial backoff (before jitter) after a template fails to render.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Maximum backoff after a template fails to render.
const PAUSE_MAX: Duration = Duration::from_secs(60);

impl TemplateText {
    /// Reads the template's file and checks its syntax.
    fn load(&mut self) -> Result<(), Error> {
        if let Some(file) = &self.file {
            let failed = Error::io(format!("read the template {}", file.display()));
            // The line ends are a part of the output.
            let text = holdfast_text::read_with(file, LineEnds::Keep).map_err(failed)?;
            self.source.text = text.to_string();
        }
        self.source.check()
    }
}

/// Reads the files of all templates.
pub(crate) fn load(config: &mut Config) -> Result<(), Error> {
    let files = config
        .templates
        .iter_mut()
        .map(|template| &mut template.source);
    let variables = config
        .env_templates
        .iter_mut()
        .map(|template| &mut template.source);
    files.chain(variables).try_for_each(TemplateText::load)
}

/// Repeats what failed, with pauses.
pub(crate) struct Attempts {
    failures: u32,
    /// Most failures in a row; `None` for no limit.
    max: Option<u32>,
}

impl Attempts {
    pub(crate) const fn new(max: Option<u32>) -> Self {
        Self { failures: 0, max }
    }

    /// The pause after a failure. An error if there were too many.
    fn next_pause(&mut self) -> Result<Duration, Error> {
        if self.max.is_some_and(|max| self.failures >= max) {
            return Err(Error::invalid(
                "a template could not be rendered, and exit_on_retry_failure is set",
            ));
        }
        let wait = pause::after_failures(self.failures, PAUSE_MIN, PAUSE_MAX);
        self.failures = self.failures.saturating_add(1);
        Ok(wait)
    }
}

/// Writes all templates whenever something changes. Returns after the first time if asked to.
pub(crate) async fn write_templates(
    templates: &[FileTemplate],
    sources: &Arc<Sources>,
    mut changes: watch::Receiver<u64>,
    retries: Option<u32>,
    once: bool,
) -> Result<(), Error> {
    let mut attempts = Attempts::new(retries);
    loop {
        changes.mark_unchanged();
        let mut complete = true;
        for template in templates {
            if let Err(error) = write(template, sources).await {
                complete = false;
                let file = template.destination.display();
                tracing::error!(%file, %error, "cannot write a template");
            }
        }
        if complete {
            if once {
                return Ok(());
            }
            attempts.failures = 0;
            if changes.changed().await.is_err() {
                return Ok(());
            }
            continue;
        }
        tokio::select! {
            () = sleep(attempts.next_pause()?) => {}
            _ = changes.changed() => {}
        }
    }
}

async fn write(template: &FileTemplate, sources: &Arc<Sources>) -> Result<(), RenderError> {
    let text = template.source.source.render(sources).await?;
    let file = Written {
        path: &template.destination,
        mode: template.mode,
        owner: template.owner,
        creates_directories: template.creates_directories,
        keeps_backup: template.keeps_backup,
    };
    let changed = file
        .replace(&text)
        .map_err(|error| RenderError(error.to_string()))?;
    if !changed {
        return Ok(());
    }
    let file = template.destination.display();
    tracing::info!(%file, "template rendered");
    if let Some(command) = &template.command
        && let Err(error) = run_command(command, template.command_time).await
    {
        tracing::error!(%file, error, "template command failed");
    }
    Ok(())
}

/// The variables for the child process. Repeats until all templates could be rendered.
pub(crate) async fn first_variables(
    templates: &[EnvTemplate],
    sources: &Arc<Sources>,
    retries: Option<u32>,
) -> Result<Variables, Error> {
    let mut attempts = Attempts::new(retries);
    loop {
        match variables(templates, sources).await {
            Ok(variables) => return Ok(variables),
            Err(error) => tracing::error!(%error, "cannot render an environment template"),
        }
        sleep(attempts.next_pause()?).await;
    }
}

pub(crate) async fn variables(
    templates: &[EnvTemplate],
    sources: &Arc<Sources>,
) -> Result<Variables, Error> {
    let mut all = Variables::new();
    for EnvTemplate { variable, source } in templates {
        let text = rendered(&source.source, sources).await;
        let text = text.map_err(|error| Error::invalid(format!("{variable}: {error}")))?;
        all.insert(variable.clone(), text);
    }
    Ok(all)
}

async fn rendered(
    source: &Source,
    sources: &Arc<Sources>,
) -> Result<Zeroizing<String>, RenderError> {
    let bytes = source.render(sources).await?;
    let text =
        std::str::from_utf8(&bytes).map_err(|_| RenderError("the value is not text".to_owned()))?;
    Ok(Zeroizing::new(text.to_owned()))
}
