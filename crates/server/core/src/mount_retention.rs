//! The cluster setting `deleted_mount_retention`. It is a promise about the stored data, so it is restored with that.

use holdfast_barrier::{FormatGate, Name, Stored, Txn, TxnError};
use holdfast_types::{Class, NamespaceId};
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub const SETTING: &str = "deleted_mount_retention";
/// The value in a new cluster.
pub const INITIAL: Duration = Duration::from_hours(7 * 24);
/// Maximum time for which the data of a disabled mount is retained.
pub const RETENTION_MAX: Duration = Duration::from_hours(365 * 24);

#[derive(Serialize, Deserialize)]
struct RetentionSeconds(u64);

impl Stored for RetentionSeconds {
    const VERSION: u8 = 1;
}

fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with(SETTING)
}

/// The retention; `None` in an upgraded cluster whose operators have not decided, which retains nothing.
pub fn seconds(txn: &mut Txn) -> Result<Option<u64>, TxnError> {
    Ok(txn.load::<RetentionSeconds>(&name())?.map(|found| found.0))
}

pub fn set(txn: &mut Txn, retention: Duration) -> Result<(), TxnError> {
    if !txn.supports(FormatGate::UNDO)? {
        return Err(TxnError::NeedsUpgrade(SETTING));
    }
    txn.store(&name(), &RetentionSeconds(retention.as_secs()))
}

/// The parent name of the records of `request/background/retained_mounts.rs`.
pub fn retained(namespace: NamespaceId) -> Name {
    Name::new(namespace, Class::Config).with("retained mount")
}
