//! Writes templates to files, and again when a secret has changed. Runs their commands after a change.

use crate::child::run_command;
use crate::config::{Config, EnvTemplate, FileTemplate, TemplateText, Wait};
use crate::error::Error;
use crate::file::Written;
use crate::pause;
use crate::sources::Sources;
use crate::supervise::Variables;
use crate::template::RenderError;
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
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
            std::fs::File::open(file)
                .and_then(holdfast_text::read_bytes)
                .and_then(|bytes| Ok(self.source.set_text(&bytes)?))
                .map_err(failed)?;
        }
        self.source.check()
    }
}

/// Reads the files of all templates.
pub(crate) fn load(config: &mut Config) -> Result<(), Error> {
    let files = config.templates.iter_mut().map(|template| &mut template.source);
    let variables = config.env_templates.iter_mut().map(|template| &mut template.source);
    let mut all: Vec<&mut TemplateText> = files.chain(variables).collect();
    all.iter_mut().try_for_each(|template| template.load())?;
    let calls = |template: &&mut TemplateText| -> BTreeSet<String> {
        template.source.certificates().map(|call| call.split_whitespace().collect()).collect()
    };
    let calls: Vec<BTreeSet<String>> = all.iter().map(calls).collect();
    for (template, own) in all.into_iter().zip(&calls) {
        let sharing = calls.iter().filter(|other| !other.is_disjoint(own));
        template.source.shares_certificate = sharing.count() > 1;
    }
    Ok(())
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

    /// The pause after a failure. An error if there were too many, or if none will help.
    fn next_pause(&mut self, is_temporary: bool) -> Result<Duration, Error> {
        if self.max.is_some_and(|max| self.failures >= max || !is_temporary) {
            return Err(Error::invalid(
                "a template could not be rendered, and exit_on_retry_failure is set",
            ));
        }
        let wait = pause::after_failures(self.failures, PAUSE_MIN, PAUSE_MAX);
        self.failures = self.failures.saturating_add(1);
        Ok(wait)
    }
}

/// When a template is rendered next.
#[derive(Clone, Copy)]
struct Due {
    at: Instant,
    /// Further changes do not delay it beyond this time.
    latest: Instant,
}

impl Due {
    fn after_change(before: Option<Self>, wait: Wait, now: Instant) -> Self {
        let latest = before.map_or(now + wait.max, |before| before.latest);
        let at = latest.min(now + wait.min);
        Self { at, latest }
    }
}

/// Writes all templates whenever something changes, and restores their files at each interval. Notifies `written` whenever all
/// are current. Returns the output of `until`, but never between a file and its command.
pub(crate) async fn write_templates<T>(
    config: &Config,
    sources: &Arc<Sources>,
    written: &Notify,
    until: impl Future<Output = T>,
) -> Result<T, Error> {
    let mut until = pin!(until);
    let (templates, mut changes) = (&config.templates, sources.changes());
    let mut attempts = Attempts::new(config.retries);
    let mut rendered: Vec<Option<Zeroizing<Vec<u8>>>> = vec![None; templates.len()];
    let mut checked = Instant::now();
    let exactly = |at| Some(Due { at, latest: at });
    let mut dues = vec![exactly(Instant::now()); templates.len()];
    loop {
        let (mut failed, mut is_temporary, mut commands) = (Vec::new(), true, Vec::new());
        for ((template, due), last) in templates.iter().zip(&mut dues).zip(&mut rendered) {
            if due.take_if(|due| due.at <= Instant::now()).is_none() {
                continue;
            }
            let text = template.source.source.render(sources).await;
            match text.and_then(|text| write(template, last.insert(text))) {
                Ok(has_changed) => commands.extend(has_changed.then_some(template)),
                Err(error) => {
                    let file = template.destination.display();
                    tracing::error!(%file, %error, "cannot write a template");
                    is_temporary &= error.is_temporary;
                    failed.push(due);
                }
            }
        }
        run_commands(&commands).await;
        if !failed.is_empty() {
            let next = exactly(Instant::now() + attempts.next_pause(is_temporary)?);
            failed.into_iter().for_each(|due| *due = next);
        }
        let next = dues.iter().flatten().map(|due| due.at).min();
        if next.is_none() {
            written.notify_one();
            attempts.failures = 0;
        }
        tokio::select! {
            output = &mut until => return Ok(output),
            () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
            () = sleep(config.interval.max(PAUSE_MIN).saturating_sub(checked.elapsed())) => {
                restore(templates, &rendered).await;
                checked = Instant::now();
            }
            Ok(()) = changes.changed() => {
                for (template, due) in templates.iter().zip(&mut dues) {
                    *due = Some(Due::after_change(*due, template.wait, Instant::now()));
                }
            }
        }
    }
}

/// Writes deleted or changed files again. A new rendering could differ each time, as one with a timestamp does.
async fn restore(templates: &[FileTemplate], rendered: &[Option<Zeroizing<Vec<u8>>>]) {
    let mut changed = Vec::new();
    for (template, text) in templates.iter().zip(rendered) {
        match text.as_ref().map(|text| write(template, text)) {
            Some(Ok(true)) => changed.push(template),
            Some(Err(error)) => {
                let file = template.destination.display();
                tracing::error!(%file, %error, "cannot restore a template");
            }
            Some(Ok(false)) | None => {}
        }
    }
    run_commands(&changed).await;
}

/// Runs each command once, after all files are written: a service may need a new certificate and
/// its key together.
async fn run_commands(changed: &[&FileTemplate]) {
    let mut seen = BTreeSet::new();
    for template in changed {
        if let Some(command) = template.command.as_ref().filter(|one| seen.insert(*one))
            && let Err(error) = run_command(command, template.command_time).await
        {
            let file = template.destination.display();
            tracing::error!(%file, error, "template command failed");
        }
    }
}

/// Returns whether the file has changed.
fn write(template: &FileTemplate, text: &[u8]) -> Result<bool, RenderError> {
    let file = Written {
        path: &template.destination,
        mode: template.mode,
        owner: template.owner,
        creates_directories: template.creates_directories,
        keeps_backup: template.keeps_backup,
    };
    let changed = file.replace(text).map_err(|error| RenderError::new(error, true))?;
    if changed {
        let file = template.destination.display();
        tracing::info!(%file, "template rendered");
    }
    Ok(changed)
}

/// The variables for the child process. Repeats until all templates could be rendered.
pub(crate) async fn first_variables(
    templates: &[EnvTemplate],
    sources: &Arc<Sources>,
    retries: Option<u32>,
) -> Result<Variables, Error> {
    let mut attempts = Attempts::new(retries);
    loop {
        let error = match variables(templates, sources).await {
            Ok(variables) => return Ok(variables),
            Err(error) => error,
        };
        tracing::error!(%error, "cannot render an environment template");
        sleep(attempts.next_pause(error.is_temporary)?).await;
    }
}

pub(crate) async fn variables(
    templates: &[EnvTemplate],
    sources: &Arc<Sources>,
) -> Result<Variables, RenderError> {
    let mut all = Variables::new();
    for EnvTemplate { variable, source } in templates {
        let failed = |error: RenderError| {
            RenderError::new(format!("{variable}: {error}"), error.is_temporary)
        };
        let bytes = source.source.render(sources).await.map_err(failed)?;
        let text = str::from_utf8(&bytes)
            .map_err(|_| failed(RenderError::new("the value is not text", false)))?;
        all.insert(variable.clone(), Zeroizing::new(text.to_owned()));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_delay_a_template_up_to_its_longest_wait() {
        let (start, seconds) = (Instant::now(), Duration::from_secs);
        let wait = Wait { min: seconds(2), max: seconds(5) };
        let mut due = None;
        for (change, expected) in [(0, 2), (1, 3), (4, 5)] {
            let next = Due::after_change(due, wait, start + seconds(change));
            assert_eq!(next.at, start + seconds(expected));
            due = Some(next);
        }
    }

    #[test]
    fn wrong_template_is_not_retried_if_the_agent_shall_exit() {
        assert!(Attempts::new(Some(12)).next_pause(true).is_ok());
        assert!(Attempts::new(Some(12)).next_pause(false).is_err());
        assert!(Attempts::new(None).next_pause(false).is_ok());
    }
}
