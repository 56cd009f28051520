//! The right to change the cluster's keys and share sets.

use crate::txn::Txn;
use std::ops::{Deref, DerefMut};

/// A transaction that can also rotate and erase keys, and change share sets and their holders.
pub struct KeyAdmin<'a>(&'a mut Txn);

impl Txn {
    /// Only for ceremonies and key rotation. `tidy` allows the call in this crate and in `ceremonies/`.
    pub const fn key_admin(&mut self) -> KeyAdmin<'_> {
        KeyAdmin(self)
    }
}

impl Deref for KeyAdmin<'_> {
    type Target = Txn;

    fn deref(&self) -> &Txn {
        self.0
    }
}

impl DerefMut for KeyAdmin<'_> {
    fn deref_mut(&mut self) -> &mut Txn {
        self.0
    }
}
