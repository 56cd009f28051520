//! Lets the clients of a lost cluster verify the cluster that restored its snapshot.
//!
//! The CA in the snapshot cross-signs the cluster's own once, and is then discarded. Nodes serve that certificate after
//! theirs. The cluster never trusts the restored CA, so its key is of no use against nodes, invitations or clients with the
//! new `ca.pem`.

use super::authority::{self, Authority};
use holdfast_barrier::{Name, Stored, Txn, TxnError};
use holdfast_contract::Refusal;
use holdfast_core::{Core, restore_gate};
use holdfast_transport::{AuthorityError, ClusterAuthority};
use holdfast_types::{Class, Date, NamespaceId};
use serde::{Deserialize, Serialize};

/// Maximum number of earlier CAs that verify a cluster after repeated disaster recovery or CA rotations.
/// Beyond it, the oldest is dropped.
const PREDECESSORS_MAX: usize = 4;

#[derive(Serialize, Deserialize)]
struct CrossCertificates {
    /// The certificates in PEM. The first certifies the cluster CA, and each further one the issuer of the one before it.
    chain: Vec<String>,
    /// The time up to which restores were considered, in milliseconds since the Unix epoch.
    considered_ms: u64,
}

impl Stored for CrossCertificates {
    const VERSION: u8 = 1;
}

fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("cross-certificates")
}

/// Called before `own` replaces the stored authority, which cross-signs it if a restore brought it. If an operator replaces
/// the CA instead, clients are meant to stop trusting the earlier ones. Returns whether it was a restore.
pub(crate) fn cross_sign(txn: &mut Txn, own: &Authority, discard: bool) -> Result<bool, Refusal> {
    let stored = txn.load::<CrossCertificates>(&name())?;
    let considered_ms = stored.as_ref().map_or(0, |stored| stored.considered_ms);
    let is_restored = txn.was_restored_since(considered_ms);
    if !is_restored && stored.is_none() {
        return Ok(false);
    }
    let mut chain = Vec::new();
    if is_restored
        && !discard
        && let Some(restored) = authority::find(txn)?
    {
        chain = stored.map_or_else(Vec::new, |stored| stored.chain.clone());
        if !ClusterAuthority::is_among(&restored.cert_pem, &own.cert_pem) {
            match sign(&restored, own, authority::date(txn)?) {
                Ok(signed) => chain.insert(0, signed),
                Err(error) => {
                    tracing::warn!(%error, "the snapshot's CA cannot cross-sign, so its clients need this cluster's ca.pem");
                    chain.clear();
                }
            }
        }
    }
    chain.truncate(PREDECESSORS_MAX);
    let record = CrossCertificates { chain, considered_ms: txn.now_ms() + 1 };
    txn.store(&name(), &record)?;
    Ok(is_restored)
}

/// The cross-certificates for the CA that a rotation creates; none if the present one cannot sign it.
pub(crate) fn chain_of_successor(
    txn: &mut Txn,
    old: &Authority,
    new: &Authority,
) -> Result<Vec<String>, Refusal> {
    let now = authority::date(txn)?;
    let signed = match old.open(now)?.cross_sign(&new.open(now)?) {
        Err(AuthorityError::CrossSign) => return Ok(Vec::new()),
        signed => signed.map_err(authority::refused)?,
    };
    Ok(std::iter::once(signed).chain(stored_chain(txn)?).take(PREDECESSORS_MAX).collect())
}

/// Exchanges the stored cross-certificates for others.
pub(crate) fn swap_chain(txn: &mut Txn, other: &mut Vec<String>) -> Result<(), TxnError> {
    let record = CrossCertificates {
        chain: std::mem::replace(other, stored_chain(txn)?),
        considered_ms: txn.now_ms() + 1,
    };
    txn.store(&name(), &record)
}

fn sign(restored: &Authority, own: &Authority, now: Date) -> Result<String, Refusal> {
    restored.open(now)?.cross_sign(&own.open(now)?).map_err(|why| Refusal::Invalid(why.to_string()))
}

/// The certificates that follow a node's own, in PEM. Empty unless the CA has replaced another.
pub(crate) fn chain(txn: &mut Txn) -> Result<String, Refusal> {
    restore_gate::check(txn)?;
    Ok(stored_chain(txn)?.concat())
}

pub(crate) fn stored_chain(txn: &mut Txn) -> Result<Vec<String>, TxnError> {
    Ok(txn.load::<CrossCertificates>(&name())?.map_or_else(Vec::new, |stored| stored.chain.clone()))
}

/// The cross-certificates in the local state, in PEM. This works without a leader.
pub fn cross_certificates(core: &Core) -> Result<String, Refusal> {
    chain(&mut core.begin_local()?)
}
