//! Carries the schedules across a restore in place. They describe the world outside the cluster, which a restore does not roll
//! back. The restore leaves them paused.

use super::{RetentionPromise, load, names, record_names};
use holdfast_barrier::{Txn, TxnError};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The records stay encoded, so that a later version can take them.
#[derive(Serialize, Deserialize)]
pub struct CarriedSchedules(Vec<(String, Vec<Option<Vec<u8>>>)>);

impl CarriedSchedules {
    pub fn collect(txn: &mut Txn) -> Result<Self, TxnError> {
        let mut all = Vec::new();
        for name in names(txn)? {
            let [settings, others @ ..] = record_names(&name);
            let mut records = vec![txn.get(&settings)?];
            // A snapshot that ends now must not make the restore fail.
            for record in &others {
                records.push(txn.peek(record)?);
            }
            let plain = |record: Option<Zeroizing<Vec<u8>>>| record.map(|bytes| bytes.to_vec());
            all.push((name, records.into_iter().map(plain).collect()));
        }
        Ok(Self(all))
    }

    /// The schedules that only the snapshot has were deleted since, unless it is of another cluster.
    pub fn store(self, txn: &mut Txn, is_own: bool) -> Result<(), TxnError> {
        for name in names(txn)? {
            if is_own && !self.0.iter().any(|(carried, _)| *carried == name) {
                (record_names(&name).iter()).try_for_each(|record| txn.delete(record))?;
            }
        }
        for (name, records) in self.0 {
            let restored_ms = load(txn, &name)?.map_or(0, |restored| restored.window_ms());
            let replaced = record_names(&name).map(|record| txn.get(&record));
            let replaced = Result::<Vec<_>, _>::from_iter(replaced)?;
            put(txn, &name, records.into_iter().map(|it| it.map(Zeroizing::new)))?;
            // Any member can write the carried row, so a schedule must be one that the API accepts.
            let checked = load(txn, &name)
                .and_then(|schedule| Ok((schedule, RetentionPromise::load(txn, &name)?)));
            match checked {
                Ok((Some(schedule), mut promise))
                    if schedule.is_paused(txn) && schedule.is_valid(txn) =>
                {
                    promise.hold_for(txn, schedule.window_ms().max(restored_ms));
                    promise.store(txn, &name)?;
                }
                _ => {
                    tracing::error!(schedule = name, "cannot carry a schedule across the restore");
                    put(txn, &name, replaced)?;
                }
            }
        }
        Ok(())
    }
}

fn put(
    txn: &mut Txn,
    name: &str,
    records: impl IntoIterator<Item = Option<Zeroizing<Vec<u8>>>>,
) -> Result<(), TxnError> {
    for (record, bytes) in record_names(name).iter().zip(records) {
        match bytes {
            Some(bytes) => txn.put(record, bytes)?,
            None => txn.delete(record)?,
        }
    }
    Ok(())
}
