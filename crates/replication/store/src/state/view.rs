//! A read-only view: rows and the applied position they belong to.

use super::apply::Applied;
use super::cache::Lookup;
use super::generation::Pinned;
use crate::disk::StateMode;
use crate::fault::Faults;
use holdfast_machine::{Key, OutcomeIndex, Position, Row, StorageFault, View};
use std::sync::Arc;

/// A consistent view of the state, cheap to create and to clone. It stays valid after a snapshot replaces the state.
#[derive(Clone)]
pub struct StateView {
    pub(crate) pinned: Arc<Pinned>,
    pub(crate) applied: Arc<Applied>,
    pub(crate) faults: Arc<Faults>,
    pub(crate) outcomes: OutcomeIndex,
}

impl StateView {
    /// Applied position, log id and membership of this view.
    #[must_use]
    pub fn applied(&self) -> &Applied {
        &self.applied
    }
}

impl StateView {
    /// Damage that is already known fails only the reads that need those rows.
    fn report(&self, fault: StorageFault) -> StorageFault {
        match self.pinned.generation.mode {
            StateMode::Salvage => fault,
            StateMode::Inspect | StateMode::Create | StateMode::Write => self.faults.raise(fault),
        }
    }

    fn read<T>(
        &self,
        key: &[u8],
        decode: impl Fn(&[u8]) -> Result<T, StorageFault>,
    ) -> Result<Option<T>, StorageFault> {
        let (cache, index) = (&self.pinned.generation.cache, self.applied.position.index);
        let decoded = if let Lookup::Hit(row) = cache.read(key, index, &decode) {
            row.transpose()
        } else {
            self.pinned.rows.get(key).and_then(|row| {
                cache.add(key, row.as_deref(), index);
                row.map(|row| decode(&row)).transpose()
            })
        };
        decoded.map_err(|fault| self.report(fault))
    }
}

impl View for StateView {
    fn position(&self) -> Position {
        self.applied.position
    }

    fn get(&self, key: &[u8]) -> Result<Option<Row>, StorageFault> {
        self.read(key, Row::decode)
    }

    fn outcomes(&self) -> Option<&OutcomeIndex> {
        Some(&self.outcomes)
    }

    fn written_at(&self, key: &[u8]) -> Result<u64, StorageFault> {
        Ok(self.read(key, Row::written_at)?.unwrap_or(0))
    }

    fn scan(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<(Key, Row)>, StorageFault> {
        self.scan_bytes(prefix, from, limit, usize::MAX)
    }

    fn scan_bytes(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
        bytes: usize,
    ) -> Result<Vec<(Key, Row)>, StorageFault> {
        let mut found = Vec::new();
        let mut size = 0;
        if limit == 0 {
            return Ok(found);
        }
        self.pinned
            .rows
            .walk(prefix, from, &mut |key, row| {
                size += key.len() + row.len();
                found.push((key.to_vec(), Row::decode(row)?));
                Ok(found.len() < limit && size < bytes)
            })
            .map_err(|fault| self.report(fault))?;
        Ok(found)
    }

    fn scan_keys(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<Key>, StorageFault> {
        let mut found = Vec::new();
        if limit == 0 {
            return Ok(found);
        }
        self.pinned
            .rows
            .walk(prefix, from, &mut |key, _| {
                found.push(key.to_vec());
                Ok(found.len() < limit)
            })
            .map_err(|fault| self.report(fault))?;
        Ok(found)
    }
}
