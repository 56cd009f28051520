//! Wrapping tokens in the form of a JWT, for `X-Vault-Wrap-Format: jwt`. The recipient can read
//! from the claims where and until when to unwrap. The whole text is the token, so it is validated
//! like any other, and a changed claim makes it unknown.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_barrier::{HmacPurpose, Txn, TxnError};
use holdfast_contract::Client;
use serde_json::json;
use zeroize::Zeroizing;

const HEADER: &str = r#"{"alg":"HS256","typ":"JWT"}"#;
/// Maximum length in bytes of the server's URL in a wrapping JWT. A longer one is left out.
const ADDRESS_BYTES_MAX: usize = 512;
/// Seconds by which the recipient's clock may be behind.
const LEEWAY_S: u64 = 5;

/// The text of a new wrapping token, if the client has asked for a JWT.
pub(super) fn requested(
    txn: &mut Txn,
    client: &Client,
    ttl_s: u64,
) -> Result<Option<Zeroizing<String>>, TxnError> {
    let header = |name: &str| client.headers.get(name)?.to_str().ok();
    if header("x-vault-wrap-format").map(str::trim) != Some("jwt") {
        return Ok(None);
    }
    let address = header("x-forwarded-proto")
        .zip(header("host"))
        .map(|(scheme, host)| format!("{scheme}://{host}"));
    let mut id = [0; 32];
    txn.fill_random(&mut id);
    let now_s = txn.checked_date(txn.stamp_ms())?.unix_s();
    let claims = json!({
        "addr": address.filter(|url| url.len() <= ADDRESS_BYTES_MAX).unwrap_or_default(),
        "exp": now_s.saturating_add(ttl_s),
        "iat": now_s,
        "jti": URL_SAFE_NO_PAD.encode(id),
        "nbf": now_s.saturating_sub(LEEWAY_S),
        "type": "wrapping",
    });
    let mut token = Zeroizing::new(URL_SAFE_NO_PAD.encode(HEADER));
    token.push('.');
    URL_SAFE_NO_PAD.encode_string(claims.to_string(), &mut token);
    let signature = txn.hmac(HmacPurpose::WRAPPING_JWT, &[token.as_bytes()]);
    token.push('.');
    URL_SAFE_NO_PAD.encode_string(signature, &mut token);
    Ok(Some(token))
}
