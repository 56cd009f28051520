//! The plugin processes of a node. One starts when a task needs it, so also after it has died.

use super::process::{IsSealed, Process};
use super::{Error, Program, redaction};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

tokio::task_local! {
    static PLUGINS: Arc<Plugins>;
}

/// The process of a plugin that multiplexes. It is locked during a start.
type Shared = Arc<tokio::sync::Mutex<Option<Arc<Process>>>>;

/// The external plugins of one node.
pub struct Plugins {
    node: u64,
    directory: Option<PathBuf>,
    is_sealed: IsSealed,
    /// By name and version.
    shared: Mutex<BTreeMap<(String, String), Shared>>,
}

impl Plugins {
    /// Without a directory, no plugin starts. Processes are killed when `is_sealed` returns true.
    #[must_use]
    pub fn new(
        node: u64,
        directory: Option<PathBuf>,
        is_sealed: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { node, directory, is_sealed: Arc::new(is_sealed), shared: Mutex::default() }
    }

    /// Runs work that may use plugins. Tasks that it spawns are outside the scope.
    pub fn scope<F: Future>(self: Arc<Self>, work: F) -> impl Future<Output = F::Output> {
        PLUGINS.scope(self, work)
    }

    pub(super) fn current() -> Result<Arc<Self>, Error> {
        PLUGINS.try_with(Arc::clone).map_err(|_| Error::RootOnly)
    }

    /// A process for one instance: the shared one if the plugin multiplexes, else a new one.
    pub(super) async fn process(&self, program: &Program) -> Result<Arc<Process>, Error> {
        let shared = self.shared(program);
        let mut shared = shared.lock().await;
        if let Some(process) = shared.as_ref().filter(|process| process.claim(program)) {
            return Ok(Arc::clone(process));
        }
        *shared = None;
        let process = Arc::new(self.start(program).await?);
        if process.multiplexes {
            *shared = Some(Arc::clone(&process));
        }
        Ok(process)
    }

    fn shared(&self, program: &Program) -> Shared {
        let mut known = self.shared.lock();
        known.retain(|_, shared| is_in_use(shared));
        let key = (program.name.clone(), program.version.clone());
        Arc::clone(known.entry(key).or_default())
    }

    pub(super) async fn start(&self, program: &Program) -> Result<Process, Error> {
        let Some(directory) = &self.directory else {
            return Err(self.failed(program, "set plugins.directory in its configuration"));
        };
        let is_sealed = Arc::clone(&self.is_sealed);
        let started = Box::pin(Process::start(directory, program, self.node, is_sealed)).await;
        started.map_err(|why| self.failed(program, &why))
    }

    fn failed(&self, program: &Program, why: &str) -> Error {
        let why = redaction::apply(why, &program.secrets());
        tracing::warn!(plugin = %program.name, error = %why, "cannot start a database plugin");
        Error::Start { node: self.node, plugin: program.name.clone(), why }
    }
}

fn is_in_use(shared: &Shared) -> bool {
    let runs = |process: &Option<Arc<Process>>| process.as_deref().is_some_and(Process::runs);
    Arc::strong_count(shared) > 1 || shared.try_lock().is_ok_and(|process| runs(&process))
}
