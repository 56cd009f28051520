//! Finds entities and groups by their policies.

use crate::store::{Entity, Group, Record, Store};
use holdfast_barrier::{Bounded, ScanGuard, Txn, TxnError};
use holdfast_types::NamespaceId;

/// An entity or a group with some policies.
pub struct Holder {
    /// `entity` or `group`.
    pub kind: &'static str,
    /// The id.
    pub id: String,
    /// The name.
    pub name: String,
    /// The policies among those that were asked for.
    pub policies: Vec<String>,
}

/// The entities and groups that have one of these policies themselves. Examines at most `limit` of each kind.
pub fn holders(
    txn: &mut Txn,
    namespace: NamespaceId,
    policies: &[String],
    limit: usize,
) -> Result<Bounded<Vec<Holder>>, TxnError> {
    let mut store = Store::new(txn, namespace);
    let mut found = Vec::new();
    let groups = examine::<Group>(&mut store, policies, limit, &mut found)?;
    let entities = examine::<Entity>(&mut store, policies, limit, &mut found)?;
    Ok(Bounded::new(found, groups && entities))
}

fn examine<T: Record>(
    store: &mut Store<'_>,
    policies: &[String],
    limit: usize,
    found: &mut Vec<Holder>,
) -> Result<bool, TxnError> {
    let names = store.names::<T>("");
    let mut is_all = true;
    let records = store
        .txn
        .read_first_below::<T>(&names, limit, ScanGuard::PointInTime)?
        .reported(&mut is_all);
    for (_, record) in &records {
        let subject = record.subject();
        let own: Vec<String> =
            subject.policy_names().filter(|own| policies.contains(own)).collect();
        if !own.is_empty() {
            found.push(Holder {
                kind: T::KIND,
                id: subject.id.clone(),
                name: subject.name.clone(),
                policies: own,
            });
        }
    }
    Ok(is_all)
}
