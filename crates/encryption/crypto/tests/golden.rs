//! Golden files for every stored format of this crate, in hexadecimal.
//!
//! Set `HOLDFAST_GOLDEN=write` to write them.

use holdfast_crypto::{
    Keyring, NameCipher, RecordContext, Share, ShareCheck, ShareSet, WrapContext, combine,
    decrypt_record, encrypt_record, split, unwrap_bytes, wrap_bytes,
};
use holdfast_memory::SecretKey;
use holdfast_types::{Class, ClusterId, NamespaceId, TxnHash};
use rand_core::{Infallible, TryCryptoRng, TryRng};
use std::path::Path;

/// Generates the bytes 0, 1, 2, and so on.
struct Counter(u8);

impl TryRng for Counter {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        rand_core::utils::next_word_via_fill(self)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        rand_core::utils::next_word_via_fill(self)
    }

    fn try_fill_bytes(&mut self, buffer: &mut [u8]) -> Result<(), Infallible> {
        for byte in buffer {
            *byte = self.0;
            self.0 = self.0.wrapping_add(1);
        }
        Ok(())
    }
}

impl TryCryptoRng for Counter {}

fn key(byte: u8) -> SecretKey {
    SecretKey::from_bytes(&mut [byte; 32])
}

/// Compares bytes with a golden file and returns its content.
fn golden(name: &str, made: &[u8]) -> Vec<u8> {
    let path = Path::new("tests/golden").join(name);
    if std::env::var_os("HOLDFAST_GOLDEN").is_some_and(|wish| wish == "write") {
        let lines: Vec<String> = made.chunks(48).map(hex::encode).collect();
        std::fs::write(&path, lines.join("\n") + "\n").expect("the folder is writable");
    }
    let text = std::fs::read_to_string(&path).expect("the golden file is there");
    let bytes = hex::decode(text.replace('\n', "")).expect("the golden file is hexadecimal");
    assert_eq!(hex::encode(made), hex::encode(&bytes), "{name} differs from its golden file");
    bytes
}

#[test]
fn golden_record() {
    let context = RecordContext {
        cluster: ClusterId(*b"golden-cluster-1"),
        namespace: NamespaceId::ROOT,
        class: Class::Engine,
        key: b"stored key",
    };
    let made =
        encrypt_record(&key(1), &context, 3, TxnHash([42; 16]), b"correct horse", &mut Counter(0))
            .unwrap();
    let bytes = golden("record.hex", &made);
    let decrypted = decrypt_record(&key(1), &context, &bytes).unwrap();
    assert_eq!(decrypted.as_slice(), b"correct horse");
}

#[test]
fn golden_key_ring() {
    let rng = &mut Counter(0);
    let mut ring = Keyring::generate(rng, 1_700_000_000_000);
    ring.rotate(rng, 1_700_000_001_000).unwrap();
    ring.rotate(rng, 1_700_000_002_000).unwrap();
    ring.retire(1).unwrap();
    let bytes = golden("keyring.hex", &ring.encode());
    let ring = Keyring::decode(&bytes).unwrap();
    assert_eq!(ring.active_term(), 3);
    golden(
        "record-key.hex",
        ring.record_key(2, NamespaceId([7; 16]), Some(&key(5))).unwrap().expose(),
    );
    golden("token-hmac.hex", &ring.token_hmac(&[b"hvs."], &[b"token"]));
}

#[test]
fn golden_wrap() {
    let context =
        WrapContext { cluster: ClusterId(*b"golden-cluster-1"), epoch: 2, purpose: "root key" };
    let made = wrap_bytes(&key(5), &context, &[9; 32], &mut Counter(0));
    let bytes = golden("wrap.hex", &made);
    assert_eq!(unwrap_bytes(&key(5), &context, &bytes).unwrap().as_slice(), [9; 32]);
}

#[test]
fn golden_name() {
    let cipher = NameCipher::new(&key(4));
    let components = ["secret", "data", "a-segment-longer-than-sixteen-bytes"];
    let made = cipher.encrypt_path(NamespaceId([7; 16]), Class::Engine, &components);
    let bytes = golden("name.hex", &made.concat());
    let mut parent = cipher.root(NamespaceId([7; 16]), Class::Engine);
    let mut at = 0;
    for (component, ciphertext) in components.iter().zip(&made) {
        let (decrypted, child) =
            cipher.decrypt_component(&parent, &bytes[at..at + ciphertext.len()]).unwrap();
        assert_eq!(decrypted.as_slice(), component.as_bytes());
        at += ciphertext.len();
        parent = child;
    }
}

#[test]
fn golden_shares_and_set() {
    let rng = &mut Counter(0x35);
    let shares = split(&key(0xee), 3, 2, rng).unwrap();
    let set = ShareSet::new(&shares, 2, 1, rng);
    let joined: Vec<u8> = shares.iter().flat_map(|share| share.to_bytes().to_vec()).collect();
    let bytes = golden("shares.hex", &joined);
    let shares: Vec<Share> =
        bytes.chunks(33).map(|share| Share::from_bytes(share).unwrap()).collect();
    assert_eq!(combine(&shares[1..]).unwrap().expose(), &[0xee; 32]);

    let bytes = golden("share-set.hex", &postcard::to_vec(&set).unwrap());
    let set: ShareSet = postcard::from_bytes(&bytes).unwrap();
    for share in &shares {
        assert_eq!(set.check(share), ShareCheck::Member { index: share.index() });
    }
}
