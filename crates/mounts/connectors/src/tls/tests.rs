//! Tests of the verifier with certificates that must not pass. The pipeline's tests compare it with
//! `psql`, on certificates from `openssl`.

use super::*;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, KeyPair, KeyUsagePurpose, NameConstraints, date_time_ymd,
};

type Made = CertifiedIssuer<'static, KeyPair>;
type Change = fn(&mut CertificateParams);

/// A certificate with the CA flag and only a common name, as `openssl req -x509` makes it.
fn make(name: &str, issuer: Option<&Made>, change: Change) -> Made {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);
    let key = KeyPair::generate().unwrap();
    match issuer {
        Some(issuer) => CertifiedIssuer::signed_by(params, key, issuer).unwrap(),
        None => CertifiedIssuer::self_signed(params, key).unwrap(),
    }
}

fn unchanged(_: &mut CertificateParams) {}

fn expire(params: &mut CertificateParams) {
    params.not_after = date_time_ymd(2001, 1, 1);
}

fn constrain(params: &mut CertificateParams) {
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("other".to_owned())],
        excluded_subtrees: Vec::new(),
    });
}

fn accepts(trusted: &Made, chain: &[&Made], host: &str) -> bool {
    let verifier = Verifier::new(&trusted.pem(), Verify::Full).unwrap();
    let chain: Vec<_> = chain.iter().map(|made| made.der().clone()).collect();
    let host = ServerName::try_from(host).unwrap();
    verifier.verify_server_cert(&chain[0], &chain[1..], &host, &[], UnixTime::now()).is_ok()
}

#[test]
fn self_signed_certificate_must_be_the_configured_one_and_valid() {
    let own = make("db.test", None, unchanged);
    assert!(accepts(&own, &[&own], "DB.test"));
    assert!(!accepts(&own, &[&own], "other.test"));
    let copy = make("db.test", None, unchanged);
    assert!(!accepts(&own, &[&copy], "db.test"));
    assert!(!accepts(&own, &[&copy, &own, &copy], "db.test"));
    let changes: [Change; 4] = [
        expire,
        |params| params.not_before = date_time_ymd(4000, 1, 1),
        |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth],
        |params| params.key_usages = vec![KeyUsagePurpose::KeyCertSign],
    ];
    for (at, change) in changes.into_iter().enumerate() {
        let own = make("db.test", None, change);
        assert!(!accepts(&own, &[&own], "db.test"), "{at}");
    }
}

#[test]
fn every_issuer_of_a_home_made_certificate_must_be_a_valid_ca() {
    let is_accepted = |of_root: Change, of_middle: Change| {
        let root = make("root", None, of_root);
        let middle = make("middle", Some(&root), of_middle);
        let leaf = make("db.test", Some(&middle), unchanged);
        accepts(&root, &[&leaf, &middle], "db.test")
    };
    assert!(is_accepted(unchanged, unchanged));
    let changes: [Change; 4] = [
        expire,
        constrain,
        |params| params.is_ca = IsCa::ExplicitNoCa,
        |params| params.key_usages = vec![KeyUsagePurpose::DigitalSignature],
    ];
    for (at, change) in changes.into_iter().enumerate() {
        assert!(!is_accepted(change, unchanged), "root {at}");
        assert!(!is_accepted(unchanged, change), "middle {at}");
    }
    let no_cas_below: Change = |params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    assert!(is_accepted(unchanged, no_cas_below));
    assert!(!is_accepted(no_cas_below, unchanged));
}

#[test]
fn common_name_evades_neither_alternative_names_nor_constraints() {
    let plain: Change = |params| params.is_ca = IsCa::NoCa;
    let root = make("root", None, unchanged);
    let wildcard = make("*.db.test", Some(&root), plain);
    assert!(accepts(&root, &[&wildcard], "a.db.test"));
    assert!(!accepts(&root, &[&wildcard], "a.b.db.test"));
    assert!(!accepts(&root, &[&wildcard], "db.test"));
    let named = make("db.test", Some(&root), |params| {
        let other = CertificateParams::new(["other.test".to_owned()]).unwrap();
        params.subject_alt_names = other.subject_alt_names;
    });
    assert!(accepts(&root, &[&named], "other.test"));
    assert!(!accepts(&root, &[&named], "db.test"));
    let root = make("root", None, constrain);
    let outside = make("db.test", Some(&root), plain);
    assert!(!accepts(&root, &[&outside], "db.test"));
}

#[test]
fn client_certificate_must_belong_to_its_key() {
    let made = || rcgen::generate_simple_self_signed(["client".to_owned()]).unwrap();
    let (own, other) = (made(), made());
    let is_valid = |key: &KeyPair| {
        let pem = own.cert.pem() + &key.serialize_pem();
        client("", &pem, rustls::DEFAULT_VERSIONS, Verify::Nothing).is_some()
    };
    assert!(is_valid(&own.signing_key) && !is_valid(&other.signing_key));
}
