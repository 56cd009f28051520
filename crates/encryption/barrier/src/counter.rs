//! A count with an exact limit, which concurrent transactions can change (the escrow method).
//!
//! ```text
//! <owner>              the owner's record, which contains the settled count; every user of the count reads it
//! <owner>/shards       empty; touched with every shard, so that one row stands for all in a read set
//! <owner>/shards/<n>   Shard; absent if it is zero
//! ```
//! The count is the settled count plus all shards. The room between the settled count and the limit is divided evenly among the shards.
//!
//! Invariant: unless the settled count is above the limit, no shard exceeds its part. So an increase verifies only one shard, and the
//! limit is reached exactly when all are full. Before format 9 there are no shards.

use crate::name::Name;
use crate::serialization::Stored;
use crate::txn::{Txn, TxnError};
use serde::{Deserialize, Serialize};

/// One for each value of a byte.
const SHARDS: u64 = 256;

#[derive(Serialize, Deserialize)]
struct Shard(i64);

impl Stored for Shard {
    const VERSION: u8 = 1;
}

/// A count in one transaction.
pub struct ShardedCounter {
    shards: Name,
    /// The part of the count that is in no shard. The owner must store it if it has changed.
    pub settled: u64,
    /// The first shard to try, and the distance to the next.
    seed: [u8; 2],
}

impl ShardedCounter {
    /// The count of a record that the transaction has read. `seed` must be random.
    #[must_use]
    pub fn new(owner: &Name, settled: u64, seed: [u8; 2]) -> Self {
        let shards = owner.clone().with("shards");
        Self { shards, settled, seed }
    }

    /// The count, which the commit does not verify.
    pub fn total(&self, txn: &mut Txn) -> Result<u64, TxnError> {
        let mut sum = 0_i64;
        for shard in 0..=u8::MAX {
            sum = sum.saturating_add(self.read(txn, shard)?);
        }
        Ok(self.settled.saturating_add_signed(sum))
    }

    /// Adds one, unless the count has reached `max`. Returns whether it did.
    pub fn take(&mut self, txn: &mut Txn, max: u64) -> Result<bool, TxnError> {
        if txn.has_unshared_rows()? {
            if let Some(room) = max.checked_sub(self.settled) {
                return self.take_from_shard(txn, room);
            }
            if self.total(txn)? < max {
                self.fold(txn)?;
            }
        }
        let has_room = self.settled < max;
        self.settled += u64::from(has_room);
        Ok(has_room)
    }

    /// Adds one, also beyond `max`.
    pub fn force(&mut self, txn: &mut Txn, max: u64) -> Result<(), TxnError> {
        if self.settled <= max {
            if self.take(txn, max)? {
                return Ok(());
            }
            self.fold(txn)?;
        }
        self.settled += 1;
        Ok(())
    }

    /// Lowers the count.
    pub fn subtract(&mut self, txn: &mut Txn, amount: u64) -> Result<(), TxnError> {
        if !txn.has_unshared_rows()? {
            self.settled = self.settled.saturating_sub(amount);
            return Ok(());
        }
        let shard = self.first(txn)?;
        let value = self.read(txn, shard)?.saturating_sub_unsigned(amount);
        self.write(txn, shard, value)
    }

    /// Moves all shards into the settled count, which conflicts with every concurrent change. The limit may then change.
    pub fn fold(&mut self, txn: &mut Txn) -> Result<(), TxnError> {
        if txn.contains(&self.shards)? {
            self.settled = self.total(txn)?;
            for shard in 0..=u8::MAX {
                if self.read(txn, shard)? != 0 {
                    txn.delete(&self.name(shard))?;
                }
            }
        }
        Ok(())
    }

    /// Deletes all rows. The owner must delete its record too.
    pub fn delete(mut self, txn: &mut Txn) -> Result<(), TxnError> {
        self.fold(txn)?;
        txn.delete(&self.shards)
    }

    fn take_from_shard(&self, txn: &mut Txn, room: u64) -> Result<bool, TxnError> {
        let mut shard = self.first(txn)?;
        for _ in 0..SHARDS {
            let part = room / SHARDS + u64::from(u64::from(shard) < room % SHARDS);
            let value = self.read(txn, shard)?;
            if i128::from(value) < i128::from(part) {
                self.write(txn, shard, value + 1)?;
                return Ok(true);
            }
            // An odd distance reaches every shard.
            shard = shard.wrapping_add(self.seed[1] | 1);
        }
        Ok(false)
    }

    /// A batch stays with one shard, because it would otherwise conflict with every request.
    fn first(&self, txn: &mut Txn) -> Result<u8, TxnError> {
        let written = txn.written_below(&self.shards)?;
        let own = written.first().and_then(|shard| shard.parse().ok());
        Ok(own.unwrap_or(self.seed[0]))
    }

    fn name(&self, shard: u8) -> Name {
        self.shards.clone().with(shard.to_string())
    }

    fn read(&self, txn: &mut Txn, shard: u8) -> Result<i64, TxnError> {
        let found = txn.load_unverified::<Shard>(&self.name(shard))?;
        Ok(found.map_or(0, |found| found.0))
    }

    fn write(&self, txn: &mut Txn, shard: u8, value: i64) -> Result<(), TxnError> {
        txn.touch(&self.shards)?;
        match value {
            0 => txn.delete(&self.name(shard)),
            _ => txn.store(&self.name(shard), &Shard(value)),
        }
    }
}
