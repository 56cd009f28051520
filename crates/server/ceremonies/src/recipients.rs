//! Encrypts shares and tokens to PGP keys and age recipients.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_barrier::{SealConfig, Share};
use holdfast_contract::{Fields, Refusal, Reply};
use holdfast_core::Core;
use holdfast_recipients::{EncryptError, RECIPIENTS_MAX, Recipient};
use serde_json::json;
use zeroize::Zeroizing;

/// The recipients in a field, one for each share; none if the field is empty.
pub(crate) fn of_shares(
    fields: &Fields,
    name: &str,
    shares: u8,
) -> Result<Vec<Recipient>, Refusal> {
    let texts = fields.texts(name).unwrap_or_default();
    if texts.is_empty() {
        return Ok(Vec::new());
    }
    if texts.len() > RECIPIENTS_MAX {
        let why = format!("must have at most {RECIPIENTS_MAX} keys");
        return Err(Refusal::field(name, &why));
    }
    if texts.len() != usize::from(shares) {
        return Err(Refusal::field(name, "must have one key for each share"));
    }
    parse_all(name, texts)
}

/// Parses the recipients of shares.
pub(crate) fn parse_all(name: &str, texts: &[String]) -> Result<Vec<Recipient>, Refusal> {
    let parse = |(at, text): (usize, &String)| {
        Recipient::parse(text).map_err(|why| Refusal::field(name, &format!("key {} {why}", at + 1)))
    };
    texts.iter().enumerate().map(parse).collect()
}

/// The recipient in a field; `None` if the field is empty.
pub(crate) fn of_token(fields: &Fields, name: &str) -> Result<Option<Recipient>, Refusal> {
    parse(name, fields.text(name).unwrap_or_default())
}

/// Parses the recipient of a token; `None` if the text is empty.
pub(crate) fn parse(name: &str, text: &str) -> Result<Option<Recipient>, Refusal> {
    if text.is_empty() {
        return Ok(None);
    }
    Recipient::parse(text).map(Some).map_err(|why| Refusal::field(name, &why.to_string()))
}

/// A token, encrypted and in base64.
pub(crate) fn encrypt_token(
    recipient: &Recipient,
    token: &str,
) -> Result<Zeroizing<String>, EncryptError> {
    let encrypted = recipient.encrypt(token.as_bytes())?;
    Ok(Zeroizing::new(STANDARD.encode(encrypted)))
}

/// New shares as in Vault's responses.
#[derive(Default)]
pub(crate) struct ShownShares {
    /// In hexadecimal.
    pub(crate) hex: Vec<String>,
    /// In base64.
    pub(crate) base64: Vec<String>,
}

impl ShownShares {
    /// Encrypts each share to its recipient, if there are any. The plaintext is then the share in hexadecimal.
    pub(crate) fn new(shares: &[Share], recipients: &[&Recipient]) -> Result<Self, EncryptError> {
        let mut shown = Self::default();
        for (at, share) in shares.iter().enumerate() {
            let bytes = if recipients.is_empty() {
                share.to_bytes()
            } else {
                let recipient = recipients.get(at).ok_or(EncryptError)?;
                Zeroizing::new(recipient.encrypt(share.to_hex().as_bytes())?)
            };
            shown.hex.push(hex::encode(&*bytes));
            shown.base64.push(STANDARD.encode(&*bytes));
        }
        Ok(shown)
    }
}

pub(crate) fn initialized(core: &Core) -> Result<SealConfig, Refusal> {
    let config = core.barrier.config().map_err(|why| core.fault(&why))?;
    config.ok_or_else(|| Refusal::Unavailable("Vault is not initialized".to_owned()))
}

/// What is needed to check a share without sending it. Public.
pub fn share_set(core: &Core) -> Result<Reply, Refusal> {
    let config = initialized(core)?;
    Ok(Reply::bare(json!({
        "cluster_id": config.cluster.to_string(),
        "fingerprint": hex::encode(config.active.shares.fingerprint()),
        "active": config.active.shares,
        "next": config.next.map(|next| next.shares),
        "retired": config.retired,
    })))
}
