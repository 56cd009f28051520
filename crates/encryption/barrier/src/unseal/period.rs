//! The time from an unseal of this node to its next seal, and the memory that belongs to it.
//!
//! A restore lowers stored counters and brings back old records, which voids whatever a node has derived from the state.
//! Every restore seals, and no transaction begins with keys from before a seal, however the node has learned of it. So
//! such memory is owned by an [`Unseal`], lives in a loop of [`Barrier::during_each_unseal`], or is keyed by
//! [`Unseal::number`]. Polling [`Barrier::is_sealed`] is not enough: a seal can begin and end between two polls.

use crate::barrier::Barrier;
use crate::txn::Txn;
use parking_lot::Mutex;
use std::any::Any;
use std::sync::{Arc, OnceLock};

/// One unseal of this node. It lasts through rotations and rekeys, and holds no keys.
#[derive(Default)]
pub struct Unseal {
    /// Set when the node takes the keys.
    pub(crate) number: OnceLock<u64>,
    memory: Mutex<Vec<Arc<dyn Any + Send + Sync>>>,
}

impl Unseal {
    /// Increases with each unseal of this node; 0 for the view of a snapshot file.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number.get().copied().unwrap_or(0)
    }

    /// This unseal's value of a type, which begins as its default.
    #[must_use]
    pub fn memory<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let mut all = self.memory.lock();
        let found = all.iter().find(|value| value.is::<T>()).cloned();
        if let Some(Ok(value)) = found.map(Arc::downcast) {
            return value;
        }
        let value = Arc::new(T::default());
        all.push(Arc::<T>::clone(&value));
        value
    }
}

impl Txn {
    /// The unseal in which this transaction began.
    #[must_use]
    pub fn unseal(&self) -> &Arc<Unseal> {
        &self.keys.unseal
    }
}

impl Barrier {
    /// The current unseal; `None` while this node is sealed.
    #[must_use]
    pub fn current_unseal(&self) -> Option<Arc<Unseal>> {
        self.open_keys().map(|keys| Arc::clone(&keys.unseal))
    }

    /// [`Unseal::memory`] of the current unseal. A sealed node gets an empty value that it does not keep.
    #[must_use]
    pub fn memory<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        self.current_unseal().unwrap_or_default().memory()
    }

    /// Starts a loop after each unseal, and drops it with its variables and tasks at the seal. Never returns.
    pub async fn during_each_unseal<F: Future<Output = ()>>(&self, start: impl Fn() -> F) {
        let mut changes = self.seal_changes.subscribe();
        loop {
            let work = (!self.is_sealed()).then(|| Box::pin(start()));
            let running = async move {
                if let Some(work) = work {
                    work.await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = running => {}
            }
        }
    }
}
