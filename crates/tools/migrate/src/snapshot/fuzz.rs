//! The fuzz targets of the reader and the conversions. It also writes snapshots, so that mutations get past the checksums
//! and the encryption.

use super::archive::Pair;
use super::barrier::{KEYRING, cipher};
use super::{Archive, Blob, ROOT_KEY, SEAL_CONFIG, Snapshot};
use crate::sys::policy_text::rewritten;
use crate::{Error, Item, Options, Remark, Sink};
use aws_lc_rs::aead::{Aad, Nonce};
use data_encoding::{BASE64, HEXLOWER};
use flate2::Compression;
use flate2::write::GzEncoder;
use holdfast_access::parse_policy;
use prost::Message;
use serde_json::json;
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

/// The seal key, the root key and the only term.
pub(super) const KEY: [u8; 32] = [7; 32];

/// A key and its value in each line, in the layout of `OpenBao` with two namespaces.
pub(super) const RECORDS: &str = r#"core/mounts/s {"path":"sys/","type":"system","uuid":"s","accessor":"system_1","namespace_id":"root"}
core/auth {"entries":[{"path":"token/","type":"token","uuid":"t","accessor":"auth_token_1","config":{"token_type":3}}]}
core/namespaces/n1 {"id":"aaaaaa","uuid":"n1","path":"team/","custom_metadata":{"a":"b"}}
namespaces/n1/core/namespaces/n2 {"id":"bbbbbb","uuid":"n2","path":"team/locked/","unlock_key":"canary"}
namespaces/n1/core/mounts/s {"path":"sys/","type":"ns_system","uuid":"s","accessor":"ns_system_1","namespace_id":"aaaaaa"}
namespaces/n1/core/mounts/k {"path":"kv/","type":"generic","uuid":"k","accessor":"generic_1","namespace_id":"aaaaaa"}
namespaces/n1/core/mounts/x {"path":"nomad/","type":"nomad","uuid":"x","accessor":"nomad_1","namespace_id":"aaaaaa"}
namespaces/n1/logical/k/app {"password":"a"}
namespaces/n1/logical/x/config/access {"token":"canary"}
namespaces/n1/sys/policy/app {"Raw":"path \"a\" {}","CASRequired":true,"Expiration":"2100-01-01T00:00:00Z","Type":0}
namespaces/n1/sys/workflows/canary {}
namespaces/n2/sys/policy/app {"Raw":"path \"a\" {}"}
sys/config/cors {"enabled":1,"allowed_origins":["*"]}
sys/quotas/rate-limit/a {"namespace_path":"team/","mount_path":"kv/","rate":1.5,"interval":1000000000}"#;

/// A nonce and a ciphertext. The nonce is fixed, as nothing here is secret.
fn encrypt(plaintext: &[u8], associated: &[u8]) -> Vec<u8> {
    let mut buffer = plaintext.to_vec();
    let nonce = Nonce::assume_unique_for_key([0; 12]);
    let key = cipher(&KEY).expect("the length is right");
    key.seal_in_place_append_tag(nonce, Aad::from(associated), &mut buffer).expect("a short text");
    [[0; 12].as_slice(), buffer.as_slice()].concat()
}

fn sealed(plaintext: &[u8]) -> Vec<u8> {
    let ciphertext = encrypt(plaintext, &[]);
    Blob { ciphertext, ..Blob::default() }.encode_to_vec()
}

/// A message of `state.bin`.
pub(super) fn pair(key: &str, value: Vec<u8>) -> Vec<u8> {
    Pair { key: key.to_owned(), value }.encode_length_delimited_to_vec()
}

/// Like [`pair`], with the barrier's encryption.
pub(super) fn record(key: &str, value: &[u8]) -> Vec<u8> {
    pair(key, [vec![0, 0, 0, 1, 2], encrypt(value, key.as_bytes())].concat())
}

/// `state.bin` with the keys, and with records like [`RECORDS`].
pub(super) fn state(records: &str) -> Vec<u8> {
    let key = BASE64.encode(&KEY);
    let keyring = json!({ "Keys": [{ "Term": 1, "Value": key }] });
    let mut state = pair(SEAL_CONFIG, br#"{"type":"shamir","secret_threshold":1}"#.to_vec());
    state.extend(pair(ROOT_KEY, sealed(json!([key]).to_string().as_bytes())));
    state.extend(record(KEYRING, keyring.to_string().as_bytes()));
    for (key, value) in records.lines().filter_map(|line| line.split_once(' ')) {
        state.extend(record(key, value.as_bytes()));
    }
    state
}

/// An archive with `state`, whose sealed checksums are those of `original`.
pub(super) fn pack(state: &[u8], original: &[u8]) -> Vec<u8> {
    let meta: &[u8] = br#"{"ID":"bolt-snapshot","Index":7}"#;
    let sum = |bytes: &[u8]| HEXLOWER.encode(&Sha256::digest(bytes));
    let sums = |state: &[u8]| {
        format!("{}  meta.json\n{}  state.bin\n", sum(meta), sum(state)).into_bytes()
    };
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::none()));
    for (name, bytes) in [
        ("meta.json", meta.to_vec()),
        ("state.bin", state.to_vec()),
        ("SHA256SUMS", sums(state)),
        ("SHA256SUMS.sealed", sealed(&sums(original))),
    ] {
        let mut header = tar::Header::new_ustar();
        header.set_size(bytes.len() as u64);
        archive.append_data(&mut header, name, bytes.as_slice()).expect("memory");
    }
    archive.into_inner().and_then(GzEncoder::finish).expect("memory")
}

pub(super) fn open(file: &[u8]) -> Result<Snapshot, Error> {
    Archive::read_from(file)?.unseal(&[Zeroizing::new(HEXLOWER.encode(&KEY))])
}

/// A line for each result of a conversion.
struct Lines(Vec<String>);

impl Sink for Lines {
    fn item(&mut self, item: Item) -> Result<(), Error> {
        self.0.push(format!("item [{}] {} {} {}", item.namespace, item.mount, item.key, item.data));
        Ok(())
    }

    fn omit(&mut self, omission: Remark) {
        self.0.push(format!("omit {}: {}", omission.what, omission.why));
    }

    fn note(&mut self, note: Remark) {
        self.0.push(format!("note {}: {}", note.what, note.why));
    }
}

pub(super) fn results(snapshot: &Snapshot) -> Option<Vec<String>> {
    let mut lines = Lines(Vec::new());
    snapshot.convert(&Options::default(), &mut lines).ok()?;
    Some(lines.0)
}

/// Takes an archive, lines of records, or else `state.bin`. An accepted archive is refused if it is cut, and converting it
/// twice gives the same results.
///
/// # Panics
/// If that does not hold.
pub fn snapshot(input: &[u8]) {
    let packed = |state: &[u8]| pack(state, state);
    let file = match input {
        [0x1f, 0x8b, ..] => input.to_vec(),
        [b'c', b'o', ..] => packed(&state(&String::from_utf8_lossy(input))),
        _ => packed(input),
    };
    if let Ok(opened) = open(&file) {
        assert_eq!(results(&opened), results(&opened));
        assert!(open(&file[..file.len() - 1]).is_err());
    }
}

/// Removing a rule that Vault ignores changes no other rule of a policy.
///
/// # Panics
/// If that does not hold.
pub fn policy(input: &[u8]) {
    let rules = |text: &str| {
        let mut rules = parse_policy(text).ok()?.outline().rules().to_vec();
        for rule in &mut rules {
            rule.line = 0;
        }
        Some(rules)
    };
    let text = String::from_utf8_lossy(input);
    let expected = rules(rewritten(&text).as_deref().unwrap_or(&text));
    let ignored = r#"path "{{identity.typo}}" { policy = "sudo" }"#;
    if let Some((expected, text)) = expected.zip(rewritten(&format!("{ignored}\n{text}"))) {
        assert_eq!(rules(&text), Some(expected));
    }
}

/// A valid input of each form.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let state = state(RECORDS);
    vec![pack(&state, &state), RECORDS.as_bytes().to_vec(), state]
}
