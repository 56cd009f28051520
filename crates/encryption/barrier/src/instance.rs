//! Tells a cluster from its copies, and pauses the outgoing work of a new copy.
//!
//! A restore takes over the cluster ID of the snapshot, so that ID does not show whether a snapshot is of this cluster or of
//! the one that it was copied from. The instance does: it is zero in a cluster that was initialised, and random after each
//! restore of another cluster's snapshot.
//!
//! ```text
//! system row "instance":   version (1) ‖ paused (1) ‖ instance (16)
//! ```
//! The row is not part of snapshots and needs no keys, so it outlives restores and a sealed node can report the pause.

use crate::barrier::Barrier;
use crate::txn::{Txn, TxnError};
use holdfast_machine::{Put, StorageFault, SystemKey, View, Write};

const VERSION: u8 = 1;

#[derive(Default)]
pub(crate) struct Instance {
    pub(crate) id: [u8; 16],
    is_paused: bool,
    /// The index at which the row was written; 0 if there is none.
    written_at: u64,
}

impl Instance {
    pub(crate) fn of(view: &dyn View) -> Result<Self, StorageFault> {
        let Some(row) = view.get(&SystemKey::Instance.to_bytes())? else {
            return Ok(Self::default());
        };
        let corrupt = || StorageFault("the instance row does not decode".to_owned());
        let [VERSION, paused, id @ ..] = row.value.as_slice() else {
            return Err(corrupt());
        };
        Ok(Self {
            id: id.try_into().map_err(|_| corrupt())?,
            is_paused: *paused != 0,
            written_at: row.written_at,
        })
    }

    /// The write that makes this cluster a new, paused copy.
    pub(crate) fn replace_with_copy(&self, id: [u8; 16]) -> Write {
        self.put(id, true)
    }

    /// The write that ends the pause; `None` if there is no pause.
    pub(crate) fn resume(&self) -> Option<Write> {
        self.is_paused.then(|| self.put(self.id, false))
    }

    fn put(&self, id: [u8; 16], is_paused: bool) -> Write {
        Write::Put(Put {
            key: SystemKey::Instance.to_bytes(),
            replaces: self.written_at,
            value: [&[VERSION, u8::from(is_paused)][..], &id].concat(),
        })
    }
}

impl Barrier {
    /// Whether outgoing work is paused, as far as this node has applied the log.
    pub fn is_outbound_paused(&self) -> Result<bool, StorageFault> {
        Ok(Instance::of(&*self.replica().view()?)?.is_paused)
    }
}

impl Txn {
    /// Whether outgoing work is paused. A pause begins only with a seal, so the commit need not verify this.
    pub fn is_outbound_paused(&self) -> Result<bool, TxnError> {
        Ok(Instance::of(&*self.view)?.is_paused)
    }

    /// Ends the pause. Returns whether there was one.
    pub fn resume_outbound(&mut self) -> Result<bool, TxnError> {
        let instance = Instance::of(&*self.view)?;
        self.system.extend(instance.resume());
        Ok(instance.is_paused)
    }
}
