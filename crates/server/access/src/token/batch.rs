//! Batch tokens: `hfb.` and the token's own record, encrypted. Nothing is stored, so they are cheap to create and cannot
//! be revoked alone; they end with their parent, their mount and their namespace.

use super::authenticate::validate;
use super::create::Created;
use super::record::TokenRecord;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_barrier::{Stored, Txn, TxnError};
use holdfast_contract::Refusal;
use holdfast_types::limits::TOKEN_BYTES_MAX;
use zeroize::Zeroizing;

/// Prefix of batch tokens.
const PREFIX: &str = "hfb.";

pub(crate) fn is_batch(token: &str) -> bool {
    token.starts_with(PREFIX)
}

pub(super) fn create(txn: &mut Txn, record: TokenRecord) -> Result<Created, Refusal> {
    let valid = match &record.parent {
        Some(parent) => validate(txn, parent.clone())?.is_some(),
        None => true,
    };
    if !valid {
        return Err(Refusal::Denied);
    }
    let plain = postcard::serialize_with_flavor(&record, vec![TokenRecord::VERSION])
        .map(Zeroizing::new)
        .map_err(|_| Refusal::Internal("token cannot be encoded"))?;
    let ciphertext = txn.encrypt_for_client(&plain)?;
    let token = Zeroizing::new(format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(ciphertext)));
    if token.len() > TOKEN_BYTES_MAX {
        let text =
            "batch token is too long: use fewer policies or less metadata, or a service token";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    Ok(Created { token, key: String::new(), record })
}

/// The record in a batch token, if the token and all its ancestors are valid.
pub(crate) fn open(txn: &mut Txn, token: &str) -> Result<Option<TokenRecord>, TxnError> {
    let ciphertext = token.strip_prefix(PREFIX).and_then(|text| URL_SAFE_NO_PAD.decode(text).ok());
    let plain = ciphertext.and_then(|ciphertext| txn.decrypt_from_client(&ciphertext));
    let record = plain.and_then(|plain| {
        let (version, rest) = plain.split_first()?;
        TokenRecord::decode(*version, rest)
    });
    // No batch token is issued with the `root` policy, but a retired key could forge one.
    let Some(record) = record.filter(|record| record.is_valid_in(txn) && !record.is_root()) else {
        return Ok(None);
    };
    let valid = match &record.parent {
        Some(parent) => validate(txn, parent.clone())?.is_some(),
        None => true,
    };
    Ok(valid.then_some(record))
}
