//! Carries membership data across a snapshot restore: the cluster CA, the next node ID, and each
//! node's intended role. The snapshot can be old, or of another cluster.

use super::ca_rotation::CaRotation;
use super::plans::{self, Plans};
use super::{authority, invitations, restored_ca};
use crate::base::Base;
use crate::base::transactions::DEADLINE;
use crate::cluster::own_state::OwnState;
use crate::cluster::snapshots::follow_ups::CarriedComparison;
use authority::Authority;
use holdfast_barrier::key_history::KeyHistory;
use holdfast_barrier::{CommitError, FormatGate, Freshness, Txn, TxnError};
use holdfast_contract::Refusal;
use holdfast_transport::ClusterAuthority;
use holdfast_types::ClusterId;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

#[derive(Serialize, Deserialize)]
struct Carried {
    authority: Option<Authority>,
    next_id: u64,
    plans: Plans,
}

/// Precedes [`CarriedKeys`]. No comparison begins so.
const KEYS_FOLLOW: [u8; 10] = [0xff; 10];
type CarriedKeys = (CaRotation, Vec<String>, (ClusterId, KeyHistory));

/// Collects it, see [`holdfast_barrier::Barrier::carry`].
pub(crate) fn collect(txn: &mut Txn) -> Result<Zeroizing<Vec<u8>>, TxnError> {
    let carried = Carried {
        authority: authority::find(txn)?.map(|known| (*known).clone()),
        next_id: invitations::next_id(txn)?,
        plans: plans::load(txn)?,
    };
    let mut bytes = Zeroizing::new(
        postcard::to_allocvec(&carried).expect("plain data that postcard can encode"),
    );
    if txn.supports(FormatGate::TRUST_ROTATION)? {
        let keys: CarriedKeys = (
            CaRotation::load(txn)?,
            restored_ca::stored_chain(txn)?,
            txn.keys_before_restore()?,
        );
        bytes.extend(
            postcard::to_allocvec(&(KEYS_FOLLOW, keys))
                .expect("plain data that postcard can encode"),
        );
    }
    // Earlier releases ignore what follows.
    bytes.append(&mut txn.unseal().memory::<CarriedComparison>().0.lock());
    Ok(bytes)
}

/// After a restore, puts back what the cluster knew of its members. `trusted_pem` are the authorities that this node trusts:
/// any member can write the row from which this is read, but not choose another authority.
///
/// Fails when the state cannot be read or changed now.
pub(crate) async fn restore_members(
    base: &Base,
    own_state: &OwnState,
    trusted_pem: &str,
) -> Result<(), Refusal> {
    // Most calls end here, at the price of one read.
    let waits = |txn: Txn| txn.has_carried().unwrap_or_default();
    if !base.barrier.begin_local().is_ok_and(waits) {
        return Ok(());
    }
    let mut txn = base.begin(Freshness::Linearizable, DEADLINE).await?;
    let taken = txn.take_carried()?;
    let carried = taken
        .as_ref()
        .and_then(|bytes| postcard::take_from_bytes::<Carried>(bytes).ok());
    let is_trusted = |ca: &Authority| ClusterAuthority::is_among(&ca.cert_pem, trusted_pem);
    if let Some((carried, rest)) = carried {
        let keys = rest
            .strip_prefix(&KEYS_FOLLOW)
            .and_then(|rest| postcard::take_from_bytes::<CarriedKeys>(rest).ok());
        let comparison = keys.as_ref().map_or(rest, |(_, rest)| rest);
        // Nodes would trust the rotation's CA, so its writer must have had the key of a trusted one.
        let is_genuine = carried
            .authority
            .as_ref()
            .is_some_and(|ca| is_trusted(ca) && ca.open().is_ok());
        CarriedComparison::store(&mut txn, comparison)?;
        invitations::continue_at(&mut txn, carried.next_id)?;
        plans::store(&mut txn, &carried.plans)?;
        let restored = authority::find(&mut txn)?.map(|known| (*known).clone());
        let mut known = carried.authority.into_iter().chain(restored);
        let trusted = known.find(is_trusted);
        if let Some(own) = &trusted {
            restored_ca::cross_sign(&mut txn, own, own_state.discards_restored_ca())?;
        }
        authority::replace(&mut txn, trusted.as_ref())?;
        // A rotation since the last restore shows that the row is a replay.
        if let Some(((rotation, mut chain, keys), _)) = keys
            && CaRotation::load(&mut txn)?.step == 0
        {
            let is_own = txn.note_revived_keys(keys)?;
            txn.change_key_history(|history| history.exposes_ca &= trusted.is_some())?;
            if is_genuine && rotation.step > 0 {
                rotation.put_back(&mut txn)?;
                // The same clients as before must verify the nodes, whichever CA the snapshot had.
                if is_own {
                    restored_ca::swap_chain(&mut txn, &mut chain)?;
                }
            }
        }
    } else if taken.is_none() {
        CaRotation::resume_restored(&mut txn, is_trusted)?;
    }
    match base.barrier.commit(txn, DEADLINE).await {
        // Another node has done it.
        Err(CommitError::Conflict) => Ok(()),
        done => Ok(done.map(drop)?),
    }
}

/// Fails until [`restore_members`] has run.
pub(crate) fn check(txn: &Txn) -> Result<(), Refusal> {
    if txn.has_carried()? {
        let text = "a snapshot was just restored, and the members are not known yet; try again";
        return Err(Refusal::Unavailable(text.to_owned()));
    }
    Ok(())
}
