//! An identity issued by the cluster's authority is accepted. All others are rejected with the reason.

use super::*;
use crate::certs::authority::{AuthorityError, ClusterAuthority, IssuedCertificate};
use crate::certs::request::{CertificateRequest, NodeKey};

fn load(
    authority: &ClusterAuthority,
    issued: &IssuedCertificate,
    node: u64,
    cluster: &str,
) -> Result<Identity, IdentityError> {
    Identity::load(
        authority.cert_pem().as_bytes(),
        issued.cert_pem.as_bytes(),
        issued.key_pem.as_bytes(),
        NodeId(node),
        cluster,
    )
}

fn refusal(result: Result<Identity, IdentityError>) -> IdentityError {
    result.err().expect("this identity must be rejected")
}

#[test]
fn certificates_from_new_and_reloaded_authority_are_accepted() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let extra = ["localhost".to_owned(), "10.0.0.1".to_owned(), "::1".to_owned()];
    let issued = authority.issue_node(NodeId(3), &extra).unwrap();
    assert_eq!(load(&authority, &issued, 3, "prod").ok().unwrap().node(), NodeId(3));

    let identity = load(&authority, &issued, 3, "prod").ok().unwrap();
    assert_eq!(identity.api_names(), BTreeSet::from(extra));

    let reloaded =
        ClusterAuthority::load("prod", authority.cert_pem(), &authority.key_pem()).unwrap();
    let issued = reloaded.issue_node(NodeId(4), &[]).unwrap();
    assert!(load(&authority, &issued, 4, "prod").is_ok());
}

#[test]
fn certificate_for_a_requested_key_is_accepted() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let key = NodeKey::generate().unwrap();
    let request = key.request().unwrap();
    let parsed = CertificateRequest::parse(&request).unwrap();
    let hour = Duration::from_secs(3600);
    let certify = |names: &[String]| authority.certify_node(&parsed, NodeId(3), names, hour);
    let issued = IssuedCertificate {
        cert_pem: certify(&["10.0.0.3".to_owned()]).unwrap(),
        key_pem: NodeKey::load(&key.to_pem()).unwrap().to_pem(),
    };
    let identity = load(&authority, &issued, 3, "prod").ok().unwrap();
    let left = identity.expires_at() - time::OffsetDateTime::now_utc().unix_timestamp();
    assert!((3500..=3600).contains(&left), "{left}");

    let other = certify(&["node-2.prod".to_owned()]);
    assert!(matches!(other, Err(AuthorityError::NodeName { index: 0 })));
    for bad in ["", "x", &request[..200], &"x".repeat(10_000)] {
        assert!(CertificateRequest::parse(bad).is_err());
    }
}

#[test]
fn certificate_of_another_authority_is_rejected() {
    let ours = ClusterAuthority::generate("prod").unwrap();
    let theirs = ClusterAuthority::generate("prod").unwrap();
    let issued = theirs.issue_node(NodeId(1), &[]).unwrap();
    let error = refusal(load(&ours, &issued, 1, "prod"));
    assert!(matches!(error, IdentityError::WrongAuthority { .. }));
    let text = error.to_string();
    assert!(text.contains("another cluster's authority"), "{text}");
    assert!(text.contains("holdfast cluster certs"), "{text}");
    assert!(text.matches("Holdfast authority").count() == 2, "{text}");
}

#[test]
fn certificate_of_another_node_or_cluster_is_rejected() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let issued = authority.issue_node(NodeId(1), &[]).unwrap();
    for (node, cluster) in [(2, "prod"), (11, "prod"), (1, "test")] {
        let error = refusal(load(&authority, &issued, node, cluster));
        assert!(matches!(error, IdentityError::WrongName { .. }), "{error}");
        assert!(error.to_string().contains("node-1.prod"), "{error}");
    }
}

#[test]
fn api_certificate_cannot_identify_a_node() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let issued = authority.issue_api(&["vault.example".to_owned()]).unwrap();
    let error = refusal(load(&authority, &issued, 1, "prod"));
    assert!(matches!(error, IdentityError::WrongName { .. }), "{error}");

    for name in ["node-1.prod", "NODE-1.prod"] {
        assert!(matches!(
            authority.issue_api(&[name.to_owned()]),
            Err(AuthorityError::NodeName { index: 0 })
        ));
    }
    assert!(matches!(
        authority.issue_node(NodeId(1), &["localhost".to_owned(), "node-2.prod".to_owned()]),
        Err(AuthorityError::NodeName { index: 1 })
    ));
    assert!(matches!(
        authority.issue_api(&["not a name".to_owned()]),
        Err(AuthorityError::Name { index: 0 })
    ));
    assert!(matches!(authority.issue_api(&[]), Err(AuthorityError::NoName)));
}

#[test]
fn expired_mismatched_or_malformed_files_are_rejected() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let issued = authority.issue_node(NodeId(1), &[]).unwrap();
    let other = authority.issue_node(NodeId(1), &[]).unwrap();

    let crossed = IssuedCertificate { cert_pem: issued.cert_pem.clone(), key_pem: other.key_pem };
    let error = refusal(load(&authority, &crossed, 1, "prod"));
    assert!(matches!(error, IdentityError::KeyMismatch), "{error}");

    let key = rcgen::KeyPair::generate().unwrap();
    let ca_key = rcgen::KeyPair::from_pem(&authority.key_pem()).unwrap();
    let ca = rcgen::Issuer::from_ca_cert_pem(authority.cert_pem(), ca_key).unwrap();
    let mut params = rcgen::CertificateParams::new(vec!["node-1.prod".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let expired = IssuedCertificate {
        cert_pem: params.signed_by(&key, &ca).unwrap().pem(),
        key_pem: zeroize::Zeroizing::new(key.serialize_pem()),
    };
    let error = refusal(load(&authority, &expired, 1, "prod"));
    assert!(matches!(error, IdentityError::Expired(_)), "{error}");
    let [ca, cert, key] =
        [authority.cert_pem(), &expired.cert_pem, &expired.key_pem].map(str::as_bytes);
    assert!(Identity::load_at_any_time(ca, cert, key, NodeId(1), "prod").is_ok());
    assert!(Identity::load_at_any_time(ca, cert, key, NodeId(2), "prod").is_err());

    let ca = authority.cert_pem().as_bytes();
    let cert = issued.cert_pem.as_bytes();
    let key = issued.key_pem.as_bytes();
    let load = |ca, cert, key| refusal(Identity::load(ca, cert, key, NodeId(1), "prod"));
    assert!(matches!(load(b"x", cert, key), IdentityError::Authority));
    assert!(matches!(load(ca, b"x", key), IdentityError::Certificate));
    assert!(matches!(load(ca, cert, b"x"), IdentityError::Key));
}

#[test]
fn authority_needs_matching_key_and_signing_rights() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let other = ClusterAuthority::generate("prod").unwrap();
    assert!(matches!(
        ClusterAuthority::load("prod", authority.cert_pem(), &other.key_pem()),
        Err(AuthorityError::Mismatch)
    ));
    let leaf = authority.issue_node(NodeId(1), &[]).unwrap();
    assert!(matches!(
        ClusterAuthority::load("prod", &leaf.cert_pem, &leaf.key_pem),
        Err(AuthorityError::Certificate)
    ));
}
