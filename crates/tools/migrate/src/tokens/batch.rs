//! Batch tokens are stored nowhere. The server gets what it needs to open them.

use super::store::hmac_hex;
use crate::Error;
use crate::item::Out;
use crate::source::{Namespace, Source, Term};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use prost::Message as _;
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

const LABEL: &str = "records for batch tokens";

/// The part of a batch token that limits its leases.
#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Batch {
    #[prost(string, tag = "3")]
    pub(crate) parent: String,
    #[prost(uint64, tag = "9")]
    created_s: u64,
    #[prost(uint64, tag = "10")]
    ttl_ns: u64,
}

impl Batch {
    /// `None` if it is no batch token of this Vault.
    pub(crate) fn open(terms: &[Term], token: &str) -> Option<Self> {
        let mut parts = token.split('.');
        parts.next().filter(|prefix| ["hvb", "b"].contains(prefix))?;
        let bytes = BASE64URL_NOPAD.decode(parts.next()?.as_bytes()).ok()?;
        let (number, rest) = bytes.split_first_chunk::<4>()?;
        let (nonce, ciphertext) = rest.get(1..)?.split_first_chunk::<NONCE_LEN>()?;
        let number = u32::from_be_bytes(*number);
        let term = terms.iter().find(|term| term.number == number)?;
        let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &term.key).ok()?);
        let mut buffer = Zeroizing::new(ciphertext.to_vec());
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let plain: &[u8] = key.open_in_place(nonce, Aad::empty(), buffer.as_mut_slice()).ok()?;
        Self::decode(plain).ok()
    }

    pub(crate) const fn end_ms(&self) -> u64 {
        self.created_s.saturating_mul(1000).saturating_add(self.ttl_ns / 1_000_000)
    }
}

pub(super) fn convert(
    source: &Source<'_>,
    namespace: &Namespace<'_>,
    out: &mut Out<'_>,
) -> Result<(), Error> {
    if !namespace.path.is_empty() {
        return out.import(LABEL, "batch namespace", &namespace.id, json!({}));
    }
    let mut terms: Vec<&Term> = source.terms.iter().collect();
    terms.sort_by_key(|term| term.number);
    let encode = |term: &Term| json!([term.number, BASE64.encode(&term.key)]);
    let terms: Vec<Json> = terms.into_iter().map(encode).collect();
    out.import(LABEL, "batch keys", "keys", json!({ "terms": terms }))?;
    out.note(
        "batch tokens",
        "Holdfast keeps Vault's encryption keys until these have expired, and anyone who has those keys can forge one; if no client has a batch token, delete auth/token/imported-batch-keys",
    );
    out.import(LABEL, "batch namespace", "root", json!({}))
}

/// Keeps the batch tokens of a root token valid that does not move. The server gets only a hash of it.
pub(super) fn parent(
    source: &Source<'_>,
    token: &str,
    until_ms: u64,
    out: &mut Out<'_>,
) -> Result<(), Error> {
    let Some(first) = source.terms.iter().min_by_key(|term| term.number) else {
        return Ok(());
    };
    let data = json!({ "valid_until_ms": until_ms });
    out.import(LABEL, "batch parent", &hmac_hex(&first.key, token), data)
}
