//! Starts the plugin processes of a node, and shares those of database plugins between tasks.

use super::process::{Launch, PluginProtocol, Process};
use super::{CheckedFiles, Program, file, redaction, sandbox};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

tokio::task_local! {
    static PLUGINS: Arc<Plugins>;
}

/// Plugins are registered through the API, but only the operator chooses their directory and what they can reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PluginSettings {
    /// Directory with the binaries of external plugins. Every node needs the same files.
    /// Without it, no plugin runs on this node.
    pub directory: Option<PathBuf>,
    /// Further files and directories that plugins can read, such as a driver's libraries.
    pub readable_paths: Vec<PathBuf>,
    /// Files and directories that plugins can read and change.
    pub writable_paths: Vec<PathBuf>,
    /// Run plugins without Landlock. They can then read and change all files of the node.
    pub disable_sandbox: bool,
}

/// What plugins need to know about the node that runs them.
pub trait PluginNode: Send + Sync + 'static {
    /// Processes are killed when this returns true.
    fn is_sealed(&self) -> bool;
    /// The cluster setting `sandbox_database_plugins`; true if it cannot be read.
    fn sandboxes_databases(&self) -> bool;
}

/// The process of a database plugin that multiplexes. It is locked during a start.
type Shared = Arc<tokio::sync::Mutex<Option<Arc<Process>>>>;

/// The external plugins of one node.
pub struct Plugins {
    pub(crate) node: u64,
    settings: PluginSettings,
    state: Arc<dyn PluginNode>,
    /// By name and version.
    shared: Mutex<BTreeMap<(String, String), Shared>>,
    /// The verified copies that processes run, by revision.
    copies: Mutex<BTreeMap<String, Weak<File>>>,
}

impl Plugins {
    #[must_use]
    pub fn new(node: u64, settings: PluginSettings, state: impl PluginNode) -> Self {
        let state = Arc::new(state);
        Self { node, settings, state, shared: Mutex::default(), copies: Mutex::default() }
    }

    /// Runs work that may use database plugins. Tasks that it spawns are outside the scope.
    pub fn scope<F: Future>(self: Arc<Self>, work: F) -> impl Future<Output = F::Output> {
        PLUGINS.scope(self, work)
    }

    pub(crate) fn current() -> Option<Arc<Self>> {
        PLUGINS.try_with(Arc::clone).ok()
    }

    /// A process for one connection: the shared one if the plugin multiplexes, else a new one.
    pub(crate) async fn database_process(
        self: &Arc<Self>,
        program: &Program,
    ) -> Result<Arc<Process>, String> {
        let shared = self.shared(program);
        let mut shared = shared.lock().await;
        let is_sandboxed = self.sandboxes(PluginProtocol::Database);
        if let Some(process) = shared.as_ref().filter(|it| it.claim(program, is_sandboxed)) {
            return Ok(Arc::clone(process));
        }
        *shared = None;
        let process = Arc::new(self.start_database(program).await?);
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

    fn sandboxes(&self, protocol: PluginProtocol) -> bool {
        !self.settings.disable_sandbox
            && (protocol == PluginProtocol::Backend || self.state.sandboxes_databases())
    }

    pub(crate) async fn start_database(
        self: &Arc<Self>,
        program: &Program,
    ) -> Result<Process, String> {
        self.start(program, PluginProtocol::Database).await
    }

    /// The error is one line without the program's secrets.
    pub(super) async fn start(
        self: &Arc<Self>,
        program: &Program,
        protocol: PluginProtocol,
    ) -> Result<Process, String> {
        let (plugins, copied) = (Arc::clone(self), program.clone());
        let launch = Launch {
            node: self.node,
            program: program.clone(),
            protocol,
            sandbox: self.sandboxes(protocol).then(|| self.settings.clone()),
        };
        let copy = move || plugins.copy(&copied, protocol);
        let started = Box::pin(Process::start(launch, copy, Arc::clone(&self.state))).await;
        started.map_err(|why| redaction::apply(&why, &program.secrets()))
    }

    fn directory(&self) -> Result<&Path, &'static str> {
        self.settings.directory.as_deref().ok_or("set plugins.directory in its configuration")
    }

    /// Why this node could not start one of these secrets or auth plugins. It reads their files, but starts none.
    pub fn first_problem(&self, programs: &[Program], known: &mut CheckedFiles) -> Option<String> {
        let sandbox = match self.directory() {
            Ok(directory) if self.sandboxes(PluginProtocol::Backend) => {
                sandbox::ruleset(&self.settings, directory).map(drop)
            }
            other => other.map(drop).map_err(str::to_owned),
        };
        programs.iter().find_map(|program| {
            let checked = sandbox.clone().and_then(|()| known.check(self.directory()?, program));
            Some(format!(
                "as the leader, it could not start the plugin {}: {}",
                program.name,
                checked.err()?
            ))
        })
    }

    /// The mounts of a plugin share one copy, so a new leader reads and hashes the file once. A program that is
    /// only tried has no revision.
    fn copy(&self, program: &Program, protocol: PluginProtocol) -> Result<Arc<File>, String> {
        let directory = self.directory()?;
        if protocol == PluginProtocol::Database || program.revision.is_empty() {
            return file::verified_copy(directory, program).map(Arc::new);
        }
        let mut copies = self.copies.lock();
        copies.retain(|_, copy| copy.strong_count() > 0);
        if let Some(copy) = copies.get(&program.revision).and_then(Weak::upgrade) {
            return Ok(copy);
        }
        let copy = Arc::new(file::verified_copy(directory, program)?);
        copies.insert(program.revision.clone(), Arc::downgrade(&copy));
        Ok(copy)
    }
}

fn is_in_use(shared: &Shared) -> bool {
    let runs = |process: &Option<Arc<Process>>| process.as_deref().is_some_and(Process::runs);
    Arc::strong_count(shared) > 1 || shared.try_lock().is_ok_and(|process| runs(&process))
}
