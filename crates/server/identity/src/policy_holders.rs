//! Finds entities and groups by their policies, including those that they get from groups.

use crate::store::{Entity, Group, Record, Store, Subject};
use holdfast_barrier::{Bounded, ScanGuard, Txn, TxnError};
use holdfast_types::NamespaceId;
use std::sync::Arc;

/// An entity or a group with some policies.
pub struct Holder {
    /// `entity` or `group`.
    pub kind: &'static str,
    /// The id.
    pub id: String,
    /// The name.
    pub name: String,
    /// The policies among those that were asked for, sorted.
    pub policies: Vec<String>,
    /// Whether it has one of them itself.
    pub is_direct: bool,
    /// The names of the groups from which it gets one of them.
    pub groups: Vec<String>,
    /// The ids of the entities that were merged into this one. Their tokens still have them.
    pub former_ids: Vec<String>,
}

/// The groups and entities that have one of these policies. Examines at most `limit` of each kind. The commit does not
/// verify what it reads.
pub fn holders(
    txn: &mut Txn,
    namespace: NamespaceId,
    policies: &[String],
    limit: usize,
) -> Result<Bounded<Vec<Holder>>, TxnError> {
    txn.unverified(|txn| {
        let mut store = Store::new(txn, namespace);
        let (mut found, mut is_all) = (Vec::new(), true);
        for group in first::<Group>(&mut store, limit)?.reported(&mut is_all) {
            let mut parents = Vec::new();
            for id in &group.parents {
                parents.extend(store.get::<Group>(id)?);
            }
            found.extend(holder(&mut store, &group, parents, policies)?);
        }
        for entity in first::<Entity>(&mut store, limit)?.reported(&mut is_all) {
            let groups = store.direct_groups(&entity)?;
            let holder = holder(&mut store, &entity, groups, policies)?;
            found.extend(holder.map(|holder| Holder { former_ids: entity.merged, ..holder }));
        }
        Ok(Bounded::new(found, is_all))
    })
}

fn first<T: Record>(store: &mut Store<'_>, limit: usize) -> Result<Bounded<Vec<T>>, TxnError> {
    let (names, mut is_all) = (store.names::<T>(""), true);
    let records = store.txn.read_first_below::<T>(&names, limit, ScanGuard::PointInTime)?;
    let records = records.reported(&mut is_all).into_iter().map(|(_, record)| record).collect();
    Ok(Bounded::new(records, is_all))
}

fn holder<T: Record>(
    store: &mut Store<'_>,
    record: &T,
    direct_groups: Vec<Arc<Group>>,
    wanted: &[String],
) -> Result<Option<Holder>, TxnError> {
    let of = |subject: &Subject| -> Vec<String> {
        subject.policy_names().filter(|own| wanted.contains(own)).collect()
    };
    let subject = record.subject();
    let (mut policies, mut groups) = (of(subject), Vec::new());
    let is_direct = !policies.is_empty();
    for group in store.with_parents(direct_groups)?.values() {
        let inherited = of(&group.subject);
        if !inherited.is_empty() {
            policies.extend(inherited);
            groups.push(group.subject.name.clone());
        }
    }
    policies.sort_unstable();
    policies.dedup();
    groups.sort_unstable();
    Ok((!policies.is_empty()).then(|| Holder {
        kind: T::KIND,
        id: subject.id.clone(),
        name: subject.name.clone(),
        policies,
        is_direct,
        groups,
        former_ids: Vec::new(),
    }))
}
