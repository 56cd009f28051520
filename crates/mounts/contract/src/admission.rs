//! What the listener and the request pipeline share to admit requests.

use crate::route::Operation;
use std::sync::{Arc, Mutex, PoisonError};

type SlotPermit = Box<dyn Send>;

/// The permit under which a request runs. The listener gives it one, and the pipeline exchanges that if the request must
/// wait. Clones share it. The default, for the node's own work, holds nothing.
#[derive(Clone, Default)]
pub struct RequestSlot(Option<Arc<(usize, Mutex<Option<SlotPermit>>)>>);

impl RequestSlot {
    /// A slot for a request that counts as `weight` requests while it waits.
    pub fn new(permit: impl Send + 'static, weight: usize) -> Self {
        Self(Some(Arc::new((weight, Mutex::new(Some(Box::new(permit)))))))
    }

    /// How many requests it counts as while it waits.
    #[must_use]
    pub fn weight(&self) -> usize {
        self.0.as_ref().map_or(1, |slot| slot.0)
    }

    /// Replaces the permit.
    pub fn hold(&self, permit: impl Send + 'static) {
        self.set(Some(Box::new(permit)));
    }

    /// Gives the permit back.
    pub fn release(&self) {
        self.set(None);
    }

    fn set(&self, permit: Option<SlotPermit>) {
        if let Some(slot) = &self.0 {
            *slot.1.lock().unwrap_or_else(PoisonError::into_inner) = permit;
        }
    }
}

/// Whether a request looks like one that takes access away. That is decided before routing, so it affects only the order
/// in which requests are served, and never what they may do.
#[must_use]
pub fn is_revocation(operation: Operation, path: &str) -> bool {
    let mut components = path.split('/');
    match operation {
        Operation::Write => {
            path == "sys/seal"
                || components.any(|name| name.starts_with("revoke") || name == "destroy")
        }
        Operation::Delete => components.any(|name| matches!(name, "sys" | "auth" | "identity")),
        _ => false,
    }
}
