//! Chains that webpki refuses: the valid ones pass, and those that violate a constraint do not.

use super::ClientVerifier;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DistinguishedName,
    DnType, IsCa, KeyPair,
};
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier;

type Made = CertifiedIssuer<'static, KeyPair>;
/// The last number of an identifier below 2.5.29, and the value. All are critical.
type Extension = (u64, Vec<u8>);
/// The type of a name, a constraint, the name, and whether it is within the constraint; `None` if neither holds.
type Case<'a> = (u8, &'a [u8], &'a [u8], Option<bool>);

const EMAIL: u8 = 0x81;
const DNS: u8 = 0x82;
const URI: u8 = 0x86;
const IP: u8 = 0x87;
const DIRECTORY: u8 = 0xa4;
const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;

fn tlv(tag: u8, content: impl AsRef<[u8]>) -> Vec<u8> {
    let length = i8::try_from(content.as_ref().len()).unwrap();
    [&[tag, length.unsigned_abs()], content.as_ref()].concat()
}

fn constraint(list: u8, name: Vec<u8>) -> Extension {
    (30, tlv(0x30, tlv(list, tlv(0x30, name))))
}

fn san(name: Vec<u8>) -> Extension {
    (17, tlv(0x30, name))
}

fn make(name: &str, key: &KeyPair, issuer: Option<&Made>, extensions: &[Extension]) -> Made {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "Org");
    params.distinguished_name.push(DnType::CommonName, name);
    if name.starts_with("ca") {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    for (last, value) in extensions {
        let mut extension = CustomExtension::from_oid_content(&[2, 5, 29, *last], value.clone());
        extension.set_criticality(!name.ends_with("lax"));
        params.custom_extensions.push(extension);
    }
    let key = KeyPair::from_pem(&key.serialize_pem()).unwrap();
    match issuer {
        Some(issuer) => CertifiedIssuer::signed_by(params, key, issuer).unwrap(),
        None => CertifiedIssuer::self_signed(params, key).unwrap(),
    }
}

fn key() -> KeyPair {
    KeyPair::generate().unwrap()
}

fn passes(root: &Made, chain: &[&Made]) -> bool {
    let verifier = ClientVerifier::requiring(vec![root.der().clone()]).unwrap();
    let chain: Vec<_> = chain.iter().map(|made| made.der().clone()).collect();
    verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()).is_ok()
}

/// The extensions are those of a root, two intermediate CAs and a client.
fn accepts(extensions: [&[Extension]; 4]) -> bool {
    let root = make("ca0", &key(), None, extensions[0]);
    let upper = make("ca1", &key(), Some(&root), extensions[1]);
    let lower = make("ca2", &key(), Some(&upper), extensions[2]);
    let leaf = make("leaf", &key(), Some(&lower), extensions[3]);
    passes(&root, &[&leaf, &lower, &upper])
}

fn policies(numbers: &[u8]) -> Extension {
    let policy = |number: &u8| match number {
        0 => tlv(0x30, tlv(6, [0x55, 0x1d, 0x20, 0])),
        _ => tlv(0x30, tlv(6, [0x2a, *number])),
    };
    (32, tlv(0x30, Vec::from_iter(numbers.iter().flat_map(policy))))
}

#[test]
fn name_constraints_of_every_type_are_enforced() {
    let organization = |name: &str| {
        let attribute = tlv(0x30, [tlv(6, [0x55, 4, 10]), tlv(0x13, name)].concat());
        tlv(0x30, tlv(0x31, attribute))
    };
    let (own, other) = (organization("ORG"), organization("Other"));
    let network = [10, 0, 0, 0, 255, 0, 0, 0];
    let cases: [Case<'_>; 22] = [
        (URI, b"example.com", b"spiffe://example.com/app", Some(true)),
        (URI, b".example.com", b"https://a.EXAMPLE.com:8/", Some(true)),
        (URI, b".example.com", b"spiffe://example.com/a", Some(false)),
        (URI, b"example.com", b"spiffe://badexample.com", Some(false)),
        (URI, b"example.com", b"s://evil.org/example.com", Some(false)),
        (URI, b"example.com", b"s://a.example.com/", None),
        (URI, b"example.com", b"s://example.com:1@evil.org/", None),
        (URI, b"example.com", b"s://%65xample.com/", None),
        (URI, b"example.com", b"s://example.com./", None),
        (URI, b"example.com", b"s://10.0.0.1/", None),
        (URI, b"example.com", b"urn:example.com", None),
        (EMAIL, b"example.com", b"ann@example.com", Some(true)),
        (EMAIL, b"ann@example.com", b"bob@example.com", Some(false)),
        (EMAIL, b"example.com", b"a@example.com@evil.org", None),
        (DNS, b"example.com", b"*.example.com", Some(true)),
        (DNS, b"example.com", b"badexample.com", Some(false)),
        (DNS, b"a.example.com", b"*.example.com", None),
        (IP, &network, &[10, 1, 2, 3], Some(true)),
        (IP, &network, &[11, 1, 2, 3], Some(false)),
        (DIRECTORY, &own, &own, Some(true)),
        (DIRECTORY, &other, &other[..], None),
        (0x88, &[0x2a, 1], &[0x2a, 2], None),
    ];
    for (at, (tag, base, name, is_within)) in cases.into_iter().enumerate() {
        // webpki refuses the critical policies, so it decides nothing here.
        let leaf = [san(tlv(tag, name)), policies(&[1])];
        for (list, expected) in [(PERMITTED, true), (EXCLUDED, false)] {
            let ca = [constraint(list, tlv(tag, base))];
            let expected = is_within == Some(expected);
            assert_eq!(accepts([&ca, &[], &[], &leaf]), expected, "{at} {list}");
            assert_eq!(accepts([&[], &ca, &[], &leaf]), expected, "{at} {list}");
        }
    }
}

#[test]
fn name_constraints_bind_lower_cas_and_cannot_be_evaded() {
    let uri = |text: &str| [san(tlv(URI, text))];
    let (good, bad) = (uri("s://a.test/"), uri("s://b.test/"));
    let ca = [constraint(PERMITTED, tlv(URI, "a.test"))];
    assert!(accepts([&[], &ca, &good, &good]));
    assert!(!accepts([&[], &ca, &bad, &good]));
    assert!(!accepts([&[], &ca, &[constraint(PERMITTED, tlv(URI, "b.test"))], &bad]));
    assert!(!accepts([&[], &ca, &[], &[good[0].clone(), bad[0].clone()]]));
    let with_minimum = constraint(EXCLUDED, [tlv(URI, "c.test"), tlv(0x80, [1])].concat());
    assert!(!accepts([&[], &[with_minimum], &[], &good]));
    assert!(!accepts([&[], &ca, &[], &[good[0].clone(), (99, tlv(5, []))]]));

    let (root, shared) = (make("ca0", &key(), None, &[]), key());
    let strict = make("ca1", &shared, Some(&root), &ca);
    let wide = make("ca1", &shared, Some(&root), &[policies(&[1])]);
    let leaf = make("leaf", &key(), Some(&strict), &bad);
    assert!(!passes(&root, &[&leaf, &strict]) && passes(&root, &[&leaf, &strict, &wide]));
    let forged = make("ca1", &key(), Some(&root), &[policies(&[1])]);
    assert!(!passes(&root, &[&leaf, &strict, &forged]));
    let below_leaf = make("other", &key(), Some(&leaf), &[policies(&[1])]);
    assert!(!passes(&root, &[&below_leaf, &leaf, &wide]));
}

#[test]
fn policy_constraints_need_not_be_critical() {
    let root = make("ca0", &key(), None, &[]);
    let rules = [(36, tlv(0x30, tlv(0x80, [0]))), policies(&[1])];
    let ca = make("ca-lax", &key(), Some(&root), &rules);
    for (policy, is_valid) in [(1, true), (2, false)] {
        let leaf = make("leaf-lax", &key(), Some(&ca), &[policies(&[policy])]);
        assert_eq!(passes(&root, &[&leaf, &ca]), is_valid);
    }
}

#[test]
fn policy_constraints_are_enforced() {
    let require = |skip: u8| (36, tlv(0x30, tlv(0x80, [skip])));
    let no_mapping = (36, tlv(0x30, [tlv(0x80, [0]), tlv(0x81, [0])].concat()));
    let no_any = (54, tlv(2, [0]));
    let mapping = (33, tlv(0x30, tlv(0x30, [tlv(6, [0x2a, 1]), tlv(6, [0x2a, 2])].concat())));
    let [any, one, two] = [0, 1, 2].map(|number| [policies(&[number])]);
    let strict = [require(0), one[0].clone()];
    assert!(accepts([&[], &strict, &one, &one]) && accepts([&[], &strict, &any, &one]));
    assert!(!accepts([&[], &strict, &one, &two]) && !accepts([&[], &strict, &[], &one]));
    assert!(!accepts([&[], &strict, &any, &two]) && !accepts([&[], &strict, &one, &[]]));
    let stricter = [require(0), one[0].clone(), no_any];
    assert!(accepts([&[], &stricter, &one, &one]) && !accepts([&[], &stricter, &any, &one]));
    let mapper = [one[0].clone(), mapping];
    assert!(accepts([&[], &strict, &mapper, &two]) && !accepts([&[], &strict, &mapper, &one]));
    assert!(!accepts([&[], &[no_mapping, one[0].clone()], &mapper, &two]));
    assert!(accepts([&[], &[require(3)], &[], &[]]) && !accepts([&[], &[require(2)], &[], &[]]));
}

#[test]
fn any_extended_key_usage_includes_clients() {
    let any = [(37, tlv(0x30, tlv(6, [0x55, 0x1d, 0x25, 0])))];
    let server = [(37, tlv(0x30, tlv(6, [0x2b, 6, 1, 5, 5, 7, 3, 1])))];
    assert!(accepts([&[], &any, &[], &any]));
    assert!(!accepts([&[], &server, &[], &any]) && !accepts([&[], &any, &[], &server]));
}
