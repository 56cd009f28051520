//! Rules and encoding of the key ring.

use super::*;
use crate::test_rng::TestRng;
use proptest::prelude::*;
use subtle::ConstantTimeEq;

fn ring() -> Keyring {
    Keyring::generate(&mut TestRng::new(1), 1000)
}

fn same(a: &SecretKey, b: &SecretKey) -> bool {
    bool::from(a.ct_eq(b))
}

const OTHER: NamespaceId = NamespaceId([7; 16]);

#[test]
fn new_ring_has_one_term() {
    let ring = ring();
    assert_eq!(ring.active_term(), 1);
    let term = ring.terms().next().unwrap();
    assert_eq!((term.state, term.created_ms), (TermState::Active, 1000));
}

#[test]
fn record_keys_differ_by_term_and_namespace() {
    let mut ring = ring();
    let rng = &mut TestRng::new(2);
    let seed = SecretKey::from_bytes(&mut [9; 32]);
    ring.rotate(rng, 2000).unwrap();
    let keys: Vec<_> = [(1, NamespaceId::ROOT), (1, OTHER), (2, NamespaceId::ROOT), (2, OTHER)]
        .map(|(term, namespace)| {
            let seed = (namespace == OTHER).then_some(&seed);
            ring.record_key(term, namespace, seed).unwrap()
        })
        .into();
    for (at, key) in keys.iter().enumerate() {
        assert!(keys[..at].iter().all(|earlier| !same(earlier, key)));
    }
    let again = ring.record_key(1, OTHER, Some(&seed)).unwrap();
    assert!(Arc::ptr_eq(&again, &keys[1]), "cached");
}

#[test]
fn unknown_term_is_refused() {
    let refused = ring().record_key(2, NamespaceId::ROOT, None).err();
    assert_eq!(refused, Some(RecordKeyError::UnknownTerm(2)));
}

#[test]
fn old_term_decrypts_until_retired() {
    let mut ring = ring();
    let before = ring.record_key(1, NamespaceId::ROOT, None).unwrap();
    let token = ring.token_hmac(&[], &[b"token"]);
    assert_eq!(ring.rotate(&mut TestRng::new(3), 2000), Ok(2));
    assert_eq!(ring.active_term(), 2);
    let created = ring.terms().last().map(|term| term.created_ms);
    assert_eq!(created, Some(2000));
    assert!(same(&ring.record_key(1, NamespaceId::ROOT, None).unwrap(), &before));
    assert_eq!(
        ring.token_hmac(&[], &[b"token"]),
        token,
        "a rotation does not change the token key"
    );

    assert_eq!(ring.retire(2), Err(RetireError::Active(2)));
    assert_eq!(ring.retire(3), Err(RetireError::Unknown(3)));
    ring.retire(1).unwrap();
    let gone = Some(RecordKeyError::Retired(1));
    assert_eq!(ring.record_key(1, NamespaceId::ROOT, None).err(), gone);
    let again = Keyring::decode(&ring.encode()).unwrap();
    assert_eq!(again.record_key(1, NamespaceId::ROOT, None).err(), gone);
}

#[test]
fn retired_terms_are_removed_when_full() {
    let mut ring = ring();
    let rng = &mut TestRng::new(6);
    while ring.terms().count() < TERMS_MAX {
        ring.rotate(rng, 0).unwrap();
    }
    assert_eq!(ring.rotate(rng, 0), Err(RotateError::Full));
    ring.retire(5).unwrap();
    ring.rotate(rng, 0).unwrap();
    assert!(ring.terms().all(|term| term.term != 5));
    assert_eq!(Keyring::decode(&ring.encode()).unwrap().terms().count(), TERMS_MAX);
}

#[test]
fn malformed_ring_is_refused() {
    let mut ring = ring();
    ring.rotate(&mut TestRng::new(7), 2000).unwrap();
    let bytes = ring.encode();
    let refused = |bytes: &[u8]| Keyring::decode(bytes).err();
    assert_eq!(refused(&bytes), None);
    for cut in 0..bytes.len() {
        assert!(refused(&bytes[..cut]).is_some(), "cut at {cut}");
    }
    let longer = [bytes.as_slice(), &[0]].concat();
    assert_eq!(refused(&longer), Some(KeyringDecodeError::Length));
    let huge = vec![0; KEYRING_BYTES_MAX + 1];
    assert_eq!(refused(&huge), Some(KeyringDecodeError::TooLarge));
    // Offsets in the encoding: the second term begins at 3 + 46.
    for (at, byte, expected) in [
        (0, 2, KeyringDecodeError::Version),
        (7, 2, KeyringDecodeError::Field("suite")),
        (8, 9, KeyringDecodeError::Field("state")),
        (8, 1, KeyringDecodeError::Field("terms")),
        (3 + 46 + 5, 2, KeyringDecodeError::Field("terms")),
        (3 + 46 + 3, 1, KeyringDecodeError::Field("terms")),
        (3 + 92 + 4, 1, KeyringDecodeError::Field("names")),
    ] {
        let mut changed = bytes.to_vec();
        changed[at] = byte;
        assert_eq!(refused(&changed), Some(expected), "byte {at} = {byte}");
    }
}

/// RFC 5869, test case A.1, expand step. The ring uses only this step.
#[test]
fn hkdf_matches_rfc_5869() {
    let prk =
        hex::decode("077709362c2e32df0ddc3f0dc47bba6390b6c73bb50f9c3122ec844ad7c2b3e5").unwrap();
    let mut okm = [0; 42];
    let info = hex::decode("f0f1f2f3f4f5f6f7f8f9").unwrap();
    Hkdf::<Sha256>::from_prk(&prk).unwrap().expand(&info, &mut okm).unwrap();
    assert_eq!(
        hex::encode(okm),
        "3cb25f25faacd57a90434f64d0362f2a2d2d0a90cf1a5a4c5db02d56ecc4c5bf34007208d5b887185865"
    );
}

proptest! {
    #[test]
    fn decoding_modified_ring_never_panics(
        seed in any::<u64>(),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..8),
    ) {
        let mut bytes = Keyring::generate(&mut TestRng::new(seed), 0).encode();
        for (at, byte) in changes {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        if let Ok(ring) = Keyring::decode(&bytes) {
            prop_assert_eq!(ring.encode(), bytes);
        }
    }
}
