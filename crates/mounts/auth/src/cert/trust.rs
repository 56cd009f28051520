//! Decides which role accepts a client's certificate.
//!
//! A role trusts certificates of two sorts. A client that presents exactly a trusted certificate is accepted. A
//! certificate that was issued by a trusted authority is accepted if the whole chain is valid. Authorities are trusted
//! only by their own roles.

use super::certificate::Certificate;
use super::role::Role;
use holdfast_connectors::tls::{Purpose, anchor_of, constrain_policies};
use rustls_pki_types::{CertificateDer, TrustAnchor, UnixTime};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert};

/// Maximum number of certificates in the chain of a client that logs in. It bounds the signatures
/// that a login verifies.
const CHAIN_MAX: usize = 8;

/// A certificate revocation list. An operator uploaded it, so its signature does not matter.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Crl {
    /// See [`Certificate::issuer`]. Empty in an imported list, which applies to every issuer.
    pub(super) issuer: String,
    /// Serial numbers as in certificates, sorted.
    pub(super) serials: Vec<Vec<u8>>,
}

impl Crl {
    fn revokes(&self, certificate: &Certificate<'_>) -> bool {
        let serial = certificate.serial();
        let found = self.serials.binary_search_by(|known| known.as_slice().cmp(serial));
        found.is_ok() && (self.issuer.is_empty() || self.issuer == certificate.issuer())
    }
}

/// A role with its name.
pub(super) type Named = (String, Arc<Role>);

/// What a decision depends on.
pub(super) struct Check<'a> {
    /// The client's certificate and intermediates, as DER.
    pub(super) chain: &'a [Vec<u8>],
    pub(super) crls: &'a [Arc<Crl>],
    pub(super) now_ms: u64,
}

impl Check<'_> {
    /// The first role that accepts the client.
    pub(super) fn find<'r>(&self, roles: &'r [Named]) -> Option<&'r Named> {
        let presented = self.chain.first().filter(|_| self.chain.len() <= CHAIN_MAX)?;
        let client = Certificate::parse(presented)?;
        if !self.is_usable(&client) || !client.is_for_clients() {
            return None;
        }
        let roles: Vec<&Named> = roles.iter().filter(|(_, role)| role.admits(&client)).collect();
        let same = |(_, role): &&&Named| role.trusted.contains(presented);
        roles.iter().find(same).copied().or_else(|| self.issued(&roles))
    }

    fn is_usable(&self, certificate: &Certificate<'_>) -> bool {
        let revoked = self.crls.iter().any(|crl| crl.revokes(certificate));
        certificate.is_valid_at(self.now_ms) && !revoked
    }

    /// Whether it may issue certificates and is valid.
    fn is_authority(&self, der: &[u8]) -> bool {
        Certificate::parse(der).is_some_and(|found| found.is_authority() && self.is_usable(&found))
    }

    /// The first role with an authority to which the chain leads. All authorities are tried in one search, which limits
    /// the number of signatures that it checks.
    fn issued<'r>(&self, roles: &[&'r Named]) -> Option<&'r Named> {
        let ders: Vec<CertificateDer<'_>> =
            self.chain.iter().map(|der| der.as_slice().into()).collect();
        let (client, others) = ders.split_first()?;
        let trusted: Vec<(&Named, CertificateDer<'_>)> = roles
            .iter()
            .flat_map(|named| {
                let authorities = named.1.trusted.iter().filter(|der| self.is_authority(der));
                authorities.map(|der| (*named, CertificateDer::from(der.as_slice())))
            })
            .collect();
        let mut anchors: Vec<TrustAnchor<'_>> = Vec::new();
        let mut owners: Vec<&Named> = Vec::new();
        let mut roots = Vec::new();
        for (named, der) in &trusted {
            let Ok(anchor) = anchor_from_trusted_cert(der) else {
                continue;
            };
            // The first role with an authority decides: all of these admit the client.
            if !anchors.contains(&anchor) {
                anchors.push(anchor);
                owners.push(named);
                roots.push(der.clone());
            }
        }
        let time = UnixTime::since_unix_epoch(Duration::from_millis(self.now_ms));
        let found = Cell::new(None);
        let accept = |path: &VerifiedPath<'_>| {
            let mut between = path.intermediate_certificates();
            let owner = anchors.iter().position(|anchor| anchor == path.anchor());
            if !between.all(|issuer| self.is_authority(&issuer.der())) {
                return Err(webpki::Error::UnknownIssuer);
            }
            found.set(owner);
            Ok(())
        };
        let verified = EndEntityCert::try_from(client).and_then(|client| {
            let (algorithms, usage) = (webpki::ALL_VERIFICATION_ALGS, KeyUsage::client_auth());
            client
                .verify_for_usage(algorithms, &anchors, others, time, usage, None, Some(&accept))
                .map(drop)
        });
        if verified.is_err() || constrain_policies(others) {
            let mut usable = others.to_vec();
            usable.retain(|der| self.is_authority(der));
            found.set(anchor_of(client, &usable, &roots, Purpose::Client, time));
        }
        owners.get(found.get()?).copied()
    }
}
