//! What a restore in place must not roll back, because other systems have seen it: the expiry of leases, and the numbers of key
//! versions.
//!
//! The comparison before a restore collects both, and the carried row takes them into the restored state. Nothing expires and
//! no version is added while that row exists, and it is deleted only after [`OutlivingFacts::apply`].

use holdfast_access::{extend_restored_lease, token_end_ms};
use holdfast_barrier::{FormatGate, Txn, TxnError};
use holdfast_contract::{Kind, Lease, LeaseState, Refusal, mounts};
use holdfast_core::Core;
use holdfast_lease::{LeaseId, leases};
use holdfast_types::{MountId, NamespaceId};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

/// Maximum number of renewed leases whose expiry a restore carries over. The preview counts the others.
pub(crate) const RENEWED_MAX: usize = 25_000;
/// Maximum size in bytes of the key names whose version numbers a restore carries over. Further keys of a mount share one number.
const NUMBERED_BYTES_MAX: usize = 100 * 1024;
const AT_ONCE: usize = 200;

#[derive(Default, Serialize, Deserialize)]
pub struct OutlivingFacts {
    now_ms: u64,
    mounts: BTreeMap<(NamespaceId, MountId), MountFacts>,
}

#[derive(Default, Serialize, Deserialize)]
struct MountFacts {
    /// By the hash of its path, the milliseconds from `now_ms` to the expiry of each lease, and the seconds from there to its
    /// latest possible one. Differences are shorter than times.
    leases: BTreeMap<[u8; 8], [u64; 2]>,
    /// By name, the highest number that the restore discards.
    numbers: BTreeMap<String, u32>,
}

/// A lease that is live now, and would end earlier after the restore.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RenewedLease {
    /// Its end in the snapshot. The most urgent ones sort first.
    saved_end_ms: u64,
    pub(crate) mount: (NamespaceId, MountId),
    hash: [u8; 8],
    /// Its expiry and its latest possible one; `None` if it was not active yet in the snapshot.
    times_ms: Option<[u64; 2]>,
}

/// Announces or withdraws a restore. A state that refuses this must still be replaceable.
pub(crate) async fn give_notice(core: &Core, change: fn(&mut Txn) -> Result<(), TxnError>) {
    let given = core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
        if txn.supports(FormatGate::CARRIED_PROMISES)? {
            change(txn)?;
        }
        Ok(())
    });
    if let Err(error) = Box::pin(given).await {
        tracing::warn!(%error, "cannot change the notice of a restore");
    }
}

fn hash(lease: &Lease) -> [u8; 8] {
    let digest = Sha256::digest(&lease.path);
    std::array::from_fn(|at| digest[at])
}

/// Finds the [`RenewedLease`]s of a mount that both states have. Each lease takes one from `budget`.
pub(crate) fn renewed(
    live: &mut Txn,
    saved: &mut Txn,
    mount @ (namespace, id): (NamespaceId, MountId),
    budget: &mut usize,
) -> Result<Vec<RenewedLease>, TxnError> {
    let (mut found, mut cursor) = (Vec::new(), Vec::new());
    while *budget > 0
        && let page @ [_, ..] = &leases::read_next(live, namespace, id, &mut cursor, AT_ONCE)?[..]
    {
        *budget = budget.saturating_sub(page.len());
        for now in page.iter().filter(|now| now.state == LeaseState::Active) {
            let then =
                Txn::unverified(saved, |txn| leases::load(txn, namespace, &LeaseId::of(now)))?;
            let Some(then) = then else { continue };
            let token_ms = Txn::unverified(live, |txn| token_end_ms(txn, now))?;
            let saved_end_ms =
                Txn::unverified(saved, |txn| token_end_ms(txn, &then))?.min(then.expires_ms);
            let times_ms = [now.expires_ms, now.last_ms].map(|ms| ms.min(token_ms));
            let is_active = then.state == LeaseState::Active;
            if times_ms[0] > live.now_ms() && (times_ms[0] > saved_end_ms || !is_active) {
                let (hash, times_ms) = (hash(now), is_active.then_some(times_ms));
                found.push(RenewedLease { saved_end_ms, mount, hash, times_ms });
            }
        }
    }
    Ok(found)
}

impl OutlivingFacts {
    pub(crate) fn new(now_ms: u64) -> Self {
        Self { now_ms, ..Self::default() }
    }

    /// Returns whether the lease can be carried.
    pub(crate) fn add_lease(&mut self, lease: &RenewedLease) -> bool {
        let Some([expires_ms, last_ms]) = lease.times_ms else {
            return false;
        };
        let times = [expires_ms - self.now_ms, last_ms.saturating_sub(expires_ms) / 1000];
        self.mounts.entry(lease.mount).or_default().leases.insert(lease.hash, times);
        true
    }

    pub(crate) fn add_numbers(&mut self, all: BTreeMap<((NamespaceId, MountId), String), u32>) {
        let mut bytes = 0;
        for ((mount, mut name), number) in all {
            bytes += name.len() + 8;
            if bytes > NUMBERED_BYTES_MAX {
                Kind::EVERY_NAME.clone_into(&mut name);
            }
            let numbers = &mut self.mounts.entry(mount).or_default().numbers;
            let highest = numbers.entry(name).or_default();
            *highest = number.max(*highest);
        }
    }

    /// Applies the facts to the restored state. This can be repeated, also by several nodes at once.
    pub async fn apply(&self, core: &Core) -> Result<(), Refusal> {
        for (&(namespace, mount), facts) in &self.mounts {
            for numbers in Vec::from_iter(&facts.numbers).chunks(AT_ONCE) {
                let noted = core.until_committed(namespace, mount, |txn, _| {
                    if !txn.has_carried()? || !txn.has_namespace(namespace)? {
                        return Ok(());
                    }
                    let found = mounts::by_id(txn, namespace, mount)?;
                    let numbered = found.and_then(|(entry, _)| entry.kind(&core.kinds)?.numbered);
                    for ((_, folder), (name, number)) in numbered.iter().cycle().zip(numbers) {
                        let record = mounts::prefix(namespace, mount)
                            .with(*folder)
                            .with(*name)
                            .with(number.to_string());
                        if !txn.contains(&record)? {
                            txn.put(&record, Vec::new().into())?;
                        }
                    }
                    Ok(())
                });
                Box::pin(noted).await?;
            }
            let mut cursor = (!facts.leases.is_empty()).then(Vec::new);
            while let Some(start) = &mut cursor {
                let mut txn = core.begin_local()?;
                let page = match txn.has_namespace(namespace)? {
                    true => leases::read_next(&mut txn, namespace, mount, start, AT_ONCE)?,
                    false => Vec::new(),
                };
                drop(txn);
                cursor.take_if(|_| page.is_empty());
                let carried = page.iter().filter_map(|lease| {
                    Some((LeaseId::of(lease), *facts.leases.get(&hash(lease))?))
                });
                Box::pin(self.extend(core, namespace, &Vec::from_iter(carried))).await?;
            }
        }
        Ok(())
    }

    async fn extend(
        &self,
        core: &Core,
        namespace: NamespaceId,
        carried: &[(LeaseId, [u64; 2])],
    ) -> Result<(), Refusal> {
        let Some((first, _)) = carried.first() else {
            tokio::task::yield_now().await;
            return Ok(());
        };
        core.until_committed(namespace, first.mount, |txn, _| {
            // Without the row, clients may have renewed or shortened them since.
            let is_pending = txn.has_carried()? && txn.has_namespace(namespace)?;
            for (id, [expires_ms, last_s]) in carried.iter().filter(|_| is_pending) {
                let expires_ms = self.now_ms.saturating_add(*expires_ms);
                let times_ms = [expires_ms, expires_ms.saturating_add(last_s.saturating_mul(1000))];
                if let Some(lease) = leases::load(txn, namespace, id)?
                    && lease.state == LeaseState::Active
                    && lease.expires_ms.min(token_end_ms(txn, &lease)?)
                        < expires_ms.min(lease.last_ms)
                {
                    extend_restored_lease(txn, namespace, (*lease).clone(), times_ms)?;
                }
            }
            Ok(())
        })
        .await
    }
}
