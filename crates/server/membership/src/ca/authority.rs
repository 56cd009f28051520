//! The cluster CA, stored as an encrypted record: only unsealed nodes can issue certificates.

use super::cross_certificates;
use crate::own_state::OwnState;
use holdfast_barrier::{BeginError, FormatGate, Name, Stored, Txn, TxnError};
use holdfast_contract::{Refusal, mounts};
use holdfast_core::{Core, restore_gate};
use holdfast_transport::{AuthorityError, CertificateRequest, ClusterAuthority};
use holdfast_types::{Class, Date, NamespaceId, NodeId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The authority, and what nodes that join must know about the cluster. There is no `Debug`: it contains the private key.
#[derive(Clone, Serialize, Deserialize)]
pub struct Authority {
    /// Name of the cluster, as in the nodes' configurations and certificates.
    pub cluster: String,
    /// The timing preset when the authority was stored. Earlier releases give it to new nodes.
    pub timing: String,
    /// The authority's certificate, PEM.
    pub cert_pem: String,
    /// Its private key, PEM.
    pub key_pem: String,
}

impl Stored for Authority {
    const VERSION: u8 = 1;
}

fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("certificate authority")
}

pub(crate) fn load(txn: &mut Txn) -> Result<Option<Arc<Authority>>, Refusal> {
    restore_gate::check(txn)?;
    Ok(find(txn)?)
}

/// The stored authority. After a restore it can be that of another cluster.
pub(crate) fn find(txn: &mut Txn) -> Result<Option<Arc<Authority>>, TxnError> {
    txn.load(&name())
}

pub(crate) fn replace(txn: &mut Txn, authority: Option<&Authority>) -> Result<(), TxnError> {
    match authority {
        Some(authority) => txn.store(&name(), authority),
        None => txn.delete(&name()),
    }
}

/// The `cluster.name` in the certificates that the cluster issues. Fails if it cannot issue any.
pub(crate) fn cluster_name(txn: &mut Txn) -> Result<String, Refusal> {
    Ok(load(txn)?.ok_or_else(missing)?.cluster.clone())
}

/// The error when the key is not in the cluster.
/// The date for a certificate.
pub(crate) fn date(txn: &Txn) -> Result<Date, TxnError> {
    txn.checked_date(txn.stamp_ms())
}

pub(crate) fn missing() -> Refusal {
    Refusal::Invalid(
        "this cluster cannot issue certificates: set peer.ca_key_file in one node's configuration to the key of its \
         authority, and restart and unseal that node"
            .to_owned(),
    )
}

impl Authority {
    pub(crate) fn open(&self, now: Date) -> Result<ClusterAuthority, Refusal> {
        ClusterAuthority::load_at(&self.cluster, &self.cert_pem, &self.key_pem, now)
            .map_err(refused)
    }

    /// Fails unless the key belongs to the certificate.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        self.open(Date::from_unix_s(0)).map(drop)
    }
}

pub(crate) fn refused(why: AuthorityError) -> Refusal {
    match why {
        AuthorityError::Request => {
            Refusal::field("certificate_request", "is not a valid PEM request")
        }
        AuthorityError::Name { .. } | AuthorityError::NodeName { .. } => {
            Refusal::field("api_address", "cannot be in a certificate")
        }
        _ => Refusal::Internal("certificate authority"),
    }
}

/// Stores the certificate authority that this node and its peers trust. Another one came from a restored snapshot, or is
/// being replaced.
///
/// Fails when this node is sealed, the key does not belong to the certificate, or the state cannot be changed now.
pub async fn store_authority(
    core: &Core,
    own_state: &OwnState,
    authority: &Authority,
) -> Result<(), Refusal> {
    authority.check()?;
    let discard = own_state.discards_restored_ca();
    core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
        if load(txn)?
            .is_some_and(|known| ClusterAuthority::is_among(&known.cert_pem, &authority.cert_pem))
        {
            return Ok(());
        }
        super::rotation::check_idle(txn)?;
        let is_rotation =
            !cross_certificates::cross_sign(txn, authority, discard)? && find(txn)?.is_some();
        if is_rotation && txn.supports(FormatGate::TRUST_ROTATION)? && txn.note_rotation()? {
            txn.change_key_history(|history| history.exposes_ca = false)?;
        }
        Ok(replace(txn, Some(authority))?)
    })
    .await
}

/// Stores the authority that waits in a file for the first unseal. It is called before each response that can tell a client
/// that the node is unsealed, so the client can invite nodes at once.
pub async fn store_offered_authority(core: &Core, own_state: &OwnState) {
    if core.barrier.is_sealed() {
        return;
    }
    // Concurrent requests wait for the lock until it is stored.
    let mut offered = own_state.offered_authority.lock().await;
    if let Some(authority) = offered.take() {
        // The node's maintenance tries again, and reports a failure.
        drop(Box::pin(store_authority(core, own_state, &authority)).await);
    }
}

/// Issues a certificate chain for a node. Works without a leader, so that nodes whose certificates have expired can find
/// each other again. `None` if the cluster does not have the authority's key.
///
/// Fails when this node is sealed, or the request is not valid.
pub fn certify_node(
    core: &Core,
    request_pem: &str,
    node: NodeId,
    names: &[String],
    validity: Duration,
) -> Result<Option<String>, Refusal> {
    let mut txn = core.barrier.begin_local().map_err(|why| match why {
        BeginError::Storage(fault) => core.fault(&fault),
        _ => Refusal::Sealed,
    })?;
    let Some(authority) = load(&mut txn)? else {
        return Ok(None);
    };
    let request = CertificateRequest::parse(request_pem).map_err(refused)?;
    // The local state may be old. The caller has compared this node's clock with its peers', if it can reach any.
    let issued = authority.open(txn.wall_date())?.certify_node(&request, node, names, validity);
    let chain = cross_certificates::chain(&mut txn)?;
    Ok(Some(issued.map_err(refused)? + &chain))
}
