//! Files and directories. A crash keeps the synced tree and a prefix of the later changes to it. Of each file it
//! keeps either the synced or the written content.

use super::crash::{CrashKind, CrashSeed};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Clone)]
pub(super) enum Node {
    Dir,
    File(Arc<Mutex<Content>>),
}

/// The content of a file.
#[derive(Clone, Default)]
pub(super) struct Content {
    pub(super) written: Arc<Vec<u8>>,
    pub(super) synced: Arc<Vec<u8>>,
}

type Tree = BTreeMap<PathBuf, Node>;

#[derive(Clone)]
enum Change {
    Set(PathBuf, Node),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
}

#[derive(Default)]
pub(super) struct Names {
    now: Tree,
    durable: Tree,
    /// Changes made since the last sync.
    pending: Vec<Change>,
}

impl Change {
    fn apply(self, tree: &mut Tree) {
        match self {
            Self::Set(path, node) => {
                tree.insert(path, node);
            }
            Self::Rename(from, to) => {
                let moved = below(tree, &from);
                tree.retain(|path, _| !path.starts_with(&from) && !path.starts_with(&to));
                for (path, node) in moved {
                    let rest =
                        path.strip_prefix(&from).expect("the paths were selected by this prefix");
                    let path = if rest.as_os_str().is_empty() { to.clone() } else { to.join(rest) };
                    tree.insert(path, node);
                }
            }
            Self::Remove(path) => tree.retain(|other, _| !other.starts_with(&path)),
        }
    }
}

/// A path and everything below it.
fn below(tree: &Tree, path: &Path) -> Vec<(PathBuf, Node)> {
    tree.iter()
        .filter(|(other, _)| other.starts_with(path))
        .map(|(other, node)| (other.clone(), node.clone()))
        .collect()
}

impl Names {
    fn change(&mut self, change: Change) {
        change.clone().apply(&mut self.now);
        self.pending.push(change);
    }

    pub(super) fn get(&self, path: &Path) -> Option<&Node> {
        self.now.get(path)
    }

    pub(super) fn file(&self, path: &Path) -> io::Result<&Arc<Mutex<Content>>> {
        match self.now.get(path) {
            Some(Node::File(file)) => Ok(file),
            Some(Node::Dir) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    pub(super) fn set(&mut self, path: &Path, node: Node) {
        self.change(Change::Set(path.to_owned(), node));
    }

    pub(super) fn make_dir(&mut self, dir: &Path) -> io::Result<()> {
        if self.now.contains_key(dir) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        self.set(dir, Node::Dir);
        Ok(())
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        self.found(from)?;
        self.change(Change::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    /// Removes a path and everything below it.
    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.found(path)?;
        self.change(Change::Remove(path.to_owned()));
        Ok(())
    }

    fn found(&self, path: &Path) -> io::Result<()> {
        match self.now.get(path) {
            Some(_) => Ok(()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// The entries of a directory, with the length of files.
    pub(super) fn list(&self, dir: &Path) -> io::Result<Vec<(&Path, u64)>> {
        self.found(dir)?;
        let inside = self.now.iter().filter(|(path, _)| path.parent() == Some(dir));
        let listed = inside.map(|(path, node)| match node {
            Node::Dir => (path.as_path(), 0),
            Node::File(file) => (path.as_path(), file.lock().written.len() as u64),
        });
        Ok(listed.collect())
    }

    /// Makes all changes so far durable.
    pub(super) fn sync(&mut self) {
        for change in self.pending.drain(..) {
            change.apply(&mut self.durable);
        }
    }

    pub(super) fn files(&self) -> impl Iterator<Item = (&Path, &Arc<Mutex<Content>>)> {
        self.now.iter().filter_map(|(path, node)| match node {
            Node::File(file) => Some((path.as_path(), file)),
            Node::Dir => None,
        })
    }

    /// The tree after a crash.
    pub(super) fn after_crash(&self, kind: CrashKind, seed: &mut CrashSeed) -> Self {
        let mut tree = self.durable.clone();
        let kept = match kind {
            CrashKind::Power => seed.up_to(self.pending.len()),
            CrashKind::Process => self.pending.len(),
        };
        for change in &self.pending[..kept] {
            change.clone().apply(&mut tree);
        }
        for node in tree.values_mut() {
            if let Node::File(file) = node {
                let left = file.lock().after_crash(kind, seed);
                *file = Arc::new(Mutex::new(left));
            }
        }
        Self { now: tree.clone(), durable: tree, pending: Vec::new() }
    }
}

impl Content {
    /// Flips one bit in every `bytes` bytes.
    pub(super) fn flip_every(&mut self, bytes: usize) {
        for content in [&mut self.written, &mut self.synced] {
            for stretch in Arc::make_mut(content).chunks_mut(bytes) {
                stretch[stretch.len().min(30) - 1] ^= 1;
            }
        }
    }

    fn after_crash(&self, kind: CrashKind, seed: &mut CrashSeed) -> Self {
        let dirty = !Arc::ptr_eq(&self.written, &self.synced);
        let lost = dirty && kind == CrashKind::Power && seed.up_to(1) == 0;
        let left = if lost { &self.synced } else { &self.written };
        // Data that survives a killed process is still unsynced.
        let synced = match kind {
            CrashKind::Power => left,
            CrashKind::Process => &self.synced,
        };
        Self { written: Arc::clone(left), synced: Arc::clone(synced) }
    }
}
