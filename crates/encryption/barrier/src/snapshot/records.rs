//! Copies records from a snapshot, and compares them with the live state.

use super::format::PART_BYTES;
use crate::keys::decrypt_components;
use crate::name::Name;
use crate::seal::SealConfig;
use crate::txn::{Txn, TxnError};
use holdfast_machine::{Key, Row};
use holdfast_types::RecordHeader;
use std::cmp::Ordering;
use std::collections::VecDeque;
use subtle::ConstantTimeEq;

/// Number of records that are read at once.
const ROWS_AT_ONCE: usize = 1_000;

/// In which of two states a record is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordDifference {
    OnlyLive,
    OnlySaved,
    Changed,
}

/// The rows below a key, by pages.
struct RowPages {
    /// `None` at the end.
    from: Option<Key>,
    page: VecDeque<(Key, Row)>,
}

impl RowPages {
    fn peek(&mut self, txn: &Txn, prefix: &[u8]) -> Result<Option<&(Key, Row)>, TxnError> {
        if self.page.is_empty()
            && let Some(from) = &self.from
        {
            self.page = txn.view.scan_bytes(prefix, from, ROWS_AT_ONCE, PART_BYTES)?.into();
            self.from = self.page.back().map(|(key, _)| [key.as_slice(), &[0]].concat());
        }
        Ok(self.page.front())
    }
}

impl Txn {
    /// Copies the next records below a name of a snapshot, except those in some folders. The cursor is empty at first.
    /// Returns how many it has read; 0 at the end.
    pub fn copy_from(
        &mut self,
        (saved, from): (&mut Self, &Name),
        to: &Name,
        except: &[&str],
        cursor: &mut Vec<u8>,
    ) -> Result<usize, TxnError> {
        let (keys, path) = (saved.namespace_keys(from.namespace)?, saved.encrypt_name(from)?);
        let rows = saved.view.scan_bytes(
            &path.key,
            cursor.as_slice().max(&path.key),
            ROWS_AT_ONCE,
            PART_BYTES,
        )?;
        for (key, row) in &rows {
            let components = decrypt_components(&keys.names, path.iv, key, path.key.len())?;
            if components.first().is_none_or(|folder| !except.contains(&folder.as_str())) {
                let name = to.clone().with_all(components.iter().map(String::as_str));
                self.put(&name, saved.decrypt(from.namespace, from.class, key, row)?)?;
            }
            *cursor = [key.as_slice(), &[0]].concat();
        }
        Ok(rows.len())
    }

    /// Visits the records below a name that differ in a snapshot of this cluster, with the components after the name. Each
    /// record takes one from `budget`, and at 0 the comparison is incomplete. It blocks.
    pub fn compare_with(
        &mut self,
        saved: &mut Self,
        name: &Name,
        budget: &mut usize,
        mut visit: impl FnMut(RecordDifference, &[String]),
    ) -> Result<(), TxnError> {
        let has = [self.has_namespace(name.namespace)?, saved.has_namespace(name.namespace)?];
        if has[1] {
            saved.namespace_keys(name.namespace)?;
        }
        // The keys of names never change, so both states have their records in the same order.
        let either = if has[0] { &mut *self } else { &mut *saved };
        let (keys, path) = (either.namespace_keys(name.namespace)?, either.encrypt_name(name)?);
        let [mut live, mut old] =
            has.map(|has| RowPages { from: has.then(|| path.key.clone()), page: VecDeque::new() });
        while *budget > 0 {
            let order = match (live.peek(self, &path.key)?, old.peek(saved, &path.key)?) {
                (Some((live, _)), Some((old, _))) => live.cmp(old),
                (Some(_), None) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };
            let open = |txn: &Self, key: &[u8], row: &Row| {
                txn.decrypt(name.namespace, name.class, key, row)
            };
            let writer = |row: &Row| RecordHeader::parse(&row.value).ok().map(|header| header.txn);
            *budget -= 1;
            let (key, difference) = match (
                live.page.pop_front_if(|_| order.is_le()),
                old.page.pop_front_if(|_| order.is_ge()),
            ) {
                (None, None) => break,
                (Some((key, _)), None) => (key, RecordDifference::OnlyLive),
                (None, Some((key, _))) => (key, RecordDifference::OnlySaved),
                (Some((key, now)), Some((_, then))) => {
                    if writer(&now) == writer(&then)
                        || open(self, &key, &now)? == open(saved, &key, &then)?
                    {
                        continue;
                    }
                    (key, RecordDifference::Changed)
                }
            };
            visit(difference, &decrypt_components(&keys.names, path.iv, &key, path.key.len())?);
        }
        Ok(())
    }

    /// Whether restoring a snapshot would make key shares valid that are not valid now.
    pub fn lacks_shares_of(&self, saved: &Self) -> Result<bool, TxnError> {
        let (now, then) = (SealConfig::of(&*self.view)?, SealConfig::of(&*saved.view)?);
        Ok(then.iter().flat_map(SealConfig::seals).any(|old| {
            now.iter().flat_map(SealConfig::seals).all(|valid| valid.shares != old.shares)
        }))
    }

    /// Whether the state of a snapshot would open snapshots of this one.
    pub fn is_opened_by(&self, saved: &mut Self) -> Result<bool, TxnError> {
        let mut known = saved.retired_root_keys()?.chain([saved.keys.root_key.duplicate()]);
        Ok(known.any(|key| key.expose().ct_eq(self.keys.root_key.expose()).into()))
    }
}
