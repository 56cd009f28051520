//! The cluster CA, stored as an encrypted record: only unsealed nodes can issue certificates.

use super::carried;
use crate::base::Base;
use crate::base::transactions::DEADLINE;
use holdfast_barrier::{BeginError, Freshness, Name, Stored, Txn, TxnError};
use holdfast_contract::Refusal;
use holdfast_transport::{AuthorityError, CertificateRequest, ClusterAuthority};
use holdfast_types::{Class, NamespaceId, NodeId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The authority, and what nodes that join must know about the cluster. There is no `Debug`: it contains the private key.
#[derive(Clone, Serialize, Deserialize)]
pub struct Authority {
    /// Name of the cluster, as in the nodes' configurations and certificates.
    pub cluster: String,
    /// Name of the preset for heartbeats and elections.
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

pub(super) fn load(txn: &mut Txn) -> Result<Option<Arc<Authority>>, Refusal> {
    carried::check(txn)?;
    Ok(find(txn)?)
}

/// The stored authority. After a restore it can be that of another cluster.
pub(super) fn find(txn: &mut Txn) -> Result<Option<Arc<Authority>>, TxnError> {
    txn.load(&name())
}

pub(super) fn replace(txn: &mut Txn, authority: Option<&Authority>) -> Result<(), TxnError> {
    match authority {
        Some(authority) => txn.store(&name(), authority),
        None => txn.delete(&name()),
    }
}

/// The error when the key is not in the cluster.
pub(super) fn missing() -> Refusal {
    Refusal::Invalid(
        "this cluster cannot issue certificates: set peer.ca_key_file in one node's configuration to the key of its \
         authority, and restart and unseal that node"
            .to_owned(),
    )
}

impl Authority {
    pub(super) fn open(&self) -> Result<ClusterAuthority, Refusal> {
        ClusterAuthority::load(&self.cluster, &self.cert_pem, &self.key_pem).map_err(refused)
    }
}

/// Names of the API on each node, in addition to its address.
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The names for the certificate of a node whose API has this host.
#[must_use]
pub fn certificate_names(api_host: &str) -> Vec<String> {
    let host = api_host.trim_start_matches('[').trim_end_matches(']');
    let mut names: Vec<String> = LOCAL_NAMES.map(str::to_owned).into();
    if !LOCAL_NAMES.contains(&host) {
        names.insert(0, host.to_owned());
    }
    names.extend(service_name(host));
    names
}

/// The Service in Kubernetes through which clients reach all pods of a StatefulSet: `holdfast.NAMESPACE.svc` for
/// `holdfast-0.SERVICE.NAMESPACE.svc`.
fn service_name(host: &str) -> Option<String> {
    let (pod, rest) = host.split_once('.')?;
    let (_, rest) = rest.split_once('.')?;
    let (_, domain) = rest.split_once('.')?;
    let (name, ordinal) = pod.rsplit_once('-')?;
    let is_pod = ordinal.parse::<u16>().is_ok() && !name.is_empty();
    let is_cluster = domain == "svc" || domain.starts_with("svc.");
    (is_pod && is_cluster).then(|| format!("{name}.{rest}"))
}

pub(super) fn refused(why: AuthorityError) -> Refusal {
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

/// Stores the certificate authority that this node and its peers trust. Another one came from a restored snapshot.
///
/// Fails when this node is sealed, the key does not belong to the certificate, or the state cannot be changed now.
pub(crate) async fn store_authority(base: &Base, authority: &Authority) -> Result<(), Refusal> {
    authority.open()?;
    let mut txn = base.begin(Freshness::Linearizable, DEADLINE).await?;
    match load(&mut txn)? {
        Some(known) if known.cert_pem == authority.cert_pem => return Ok(()),
        _ => replace(&mut txn, Some(authority))?,
    }
    base.barrier.commit(txn, DEADLINE).await?;
    Ok(())
}

/// Issues a certificate for this node. Works without a leader, so that nodes whose certificates have expired can find
/// each other again. `None` if the cluster does not have the authority's key.
///
/// Fails when this node is sealed, or the request is not valid.
pub(crate) fn certify_node(
    base: &Base,
    request_pem: &str,
    node: NodeId,
    api_host: &str,
    validity: Duration,
) -> Result<Option<String>, Refusal> {
    let mut txn = base.barrier.begin_local().map_err(|why| match why {
        BeginError::Storage(fault) => base.fault(&fault),
        _ => Refusal::Sealed,
    })?;
    let Some(authority) = load(&mut txn)? else {
        return Ok(None);
    };
    let request = CertificateRequest::parse(request_pem).map_err(refused)?;
    let issued =
        authority
            .open()?
            .certify_node(&request, node, &certificate_names(api_host), validity);
    issued.map(Some).map_err(refused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_are_certified_for_their_service() {
        for (host, service) in [
            ("holdfast-0.nodes.prod.svc", Some("holdfast.prod.svc")),
            (
                "a-b-12.n.prod.svc.cluster.local",
                Some("a-b.prod.svc.cluster.local"),
            ),
            ("holdfast.prod.svc", None),
            ("holdfast-0.nodes.prod.example.com", None),
            ("-0.nodes.prod.svc", None),
            ("10.0.0.1", None),
        ] {
            assert_eq!(service_name(host).as_deref(), service, "{host}");
        }
    }
}
