//! Targets of binary formats: DER, snapshots, and messages between nodes.

use holdfast_barrier::snapshot::Snapshot;
use holdfast_barrier::snapshot::continuous::{Segment, fold_bundle, forge_segment};
use holdfast_keys::KeyType;
use holdfast_keys::der::{ecdsa_to_asn1, ecdsa_to_fixed, read_integers, write_integers};
use holdfast_machine::Command;
use std::io::Cursor;

/// The last part of a snapshot: kind, length and count, then the digest and a tag that only the cluster can check.
const END_BYTES: usize = 13 + DIGEST_BYTES + TAG_BYTES;
const DIGEST_BYTES: usize = 32;
const TAG_BYTES: usize = 32;

/// Numbers and signatures survive encoding, and nothing may follow them.
pub(crate) fn der(input: &[u8]) {
    if let Some(numbers) = read_integers(input) {
        let written = write_integers(&numbers);
        assert!(written.len() <= input.len());
        assert_eq!(read_integers(&written), Some(numbers));
        assert_eq!(read_integers(&[input, &[0]].concat()), None);
    }
    for key_type in [KeyType::EcdsaP256, KeyType::EcdsaP384, KeyType::EcdsaP521] {
        if let Ok(fixed) = ecdsa_to_fixed(key_type, input) {
            let asn1 = ecdsa_to_asn1(key_type, &fixed).expect("the length is that of the curve");
            assert_eq!(read_integers(&asn1), read_integers(input));
        }
        if let Some(asn1) = ecdsa_to_asn1(key_type, input) {
            assert_eq!(ecdsa_to_fixed(key_type, &asn1).as_deref(), Ok(input));
        }
    }
}

/// An accepted snapshot has the header that `peek` shows, and is refused if it is cut, extended or changed.
pub(crate) fn snapshot(input: &[u8]) {
    drop(Snapshot::peek(Cursor::new(input)));
    // With a correct digest, a mutation reaches the checks that follow it.
    let mut file = input.to_vec();
    let is_archive = file.starts_with(&[0x1f, 0x8b]);
    let hashed = file.len().saturating_sub(END_BYTES);
    if hashed > 0 && !is_archive {
        let digest = blake3::hash(&file[..hashed]);
        let at = file.len() - TAG_BYTES - DIGEST_BYTES;
        file[at..at + DIGEST_BYTES].copy_from_slice(digest.as_bytes());
    }
    let Ok(checked) = Snapshot::check(&file[..]) else {
        return;
    };
    assert_eq!(Snapshot::peek(Cursor::new(&file)), Ok((checked.header, checked.end)));
    if !is_archive {
        assert!(Snapshot::check(&file[..file.len() - 1]).is_err());
        assert!(Snapshot::check(&[&file[..], &[0]].concat()[..]).is_err());
        file[usize::from(checked.end.digest[0]) * hashed / 256] ^= 1;
        assert!(Snapshot::check(&file[..]).is_err());
    }
}

/// An accepted segment is refused if it is cut, extended or changed, and an accepted bundle gives a valid snapshot.
pub(crate) fn segment(input: &[u8]) {
    let mut folded = Vec::new();
    if let Ok(snapshot) =
        fold_bundle(input, &mut folded, &|| Err(std::io::ErrorKind::Unsupported.into()), None)
    {
        assert_eq!(Snapshot::check(&folded[..]).map(|checked| checked.end), Ok(snapshot.end));
    }
    drop(Segment::parse(input));
    // With correct hashes, a mutation reaches the checks that follow them.
    let Some(mut file) = forge_segment(input, |_| {}).filter(|file| Segment::parse(file).is_ok())
    else {
        return;
    };
    let at = usize::from(blake3::hash(input).as_bytes()[0]) * file.len() / 256;
    assert!(Segment::parse(&file[..at]).is_err());
    assert!(Segment::parse(&[&file[..], &[0]].concat()).is_err());
    file[at] ^= 1;
    assert!(Segment::parse(&file).is_err());
}

/// Headers and the commands in their bodies survive encoding, and a command is no larger than its message.
pub(crate) fn peer(input: &[u8]) {
    let body = holdfast_transport::fuzz::frame(input).unwrap_or(input);
    if let Some(command) = Command::from_bytes(body) {
        let encoded = command.to_bytes();
        assert!(encoded.len() <= body.len());
        assert_eq!(Command::from_bytes(&encoded), Some(command));
    }
}
