//! Verifies JWTs that Google or one of its service accounts has signed.

use super::escape;
use crate::documents::Document;
use crate::http::{Error, Request};
use crate::jwt::{self, Claims, Keys};
use serde_json::Value as Json;

/// The issuers of Google's identity tokens.
const ISSUERS: [&str; 2] = ["https://accounts.google.com", "accounts.google.com"];
/// Maximum size in bytes of the subject of a JWT in a Google Cloud login.
const SUBJECT_BYTES_MAX: usize = 255;

/// Whose key has signed a JWT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signer {
    /// Google, which vouches for all claims: an identity token.
    Google,
    /// The service account in the claim `sub`, which can claim anything.
    Subject,
}

/// The signer and the claims of a JWT; `None` if its signature is not valid. The caller must check the audience and the
/// times. `endpoint` replaces `https://www.googleapis.com` unless it is empty.
pub async fn verify_jwt(token: &str, endpoint: &str) -> Result<Option<(Signer, Claims)>, Error> {
    let Some((signer, subject, key_id)) = claimed_signer(token) else {
        return Ok(None);
    };
    let base_url = match endpoint.trim_end_matches('/') {
        "" => "https://www.googleapis.com",
        own => own,
    };
    let pick = |all: &Json| all[key_id.as_str()].as_str().map(str::to_owned);
    let certificate = if signer == Signer::Google {
        let document =
            Document { url: format!("{base_url}/oauth2/v1/certs"), ca_pem: String::new() };
        document.find(pick).await?
    } else {
        // Not cached: a deleted key must stop working, and strangers could fill the cache.
        let subject = escape(&subject);
        let url = format!("{base_url}/service_accounts/v1/metadata/x509/{subject}");
        let answer = Request::get(url).send().await?;
        if matches!(answer.status, 400 | 404) {
            return Ok(None);
        }
        pick(&answer.successful()?.json::<Json>()?)
    };
    let keys = Keys::Pem(certificate.into_iter().collect());
    let algorithms = ["RS256".to_owned()];
    let claims = jwt::verify(token, &keys, &algorithms).await?;
    Ok(claims.map(|claims| (signer, claims)))
}

/// The signer, the subject and the id of the key, as the token states them.
fn claimed_signer(token: &str) -> Option<(Signer, String, String)> {
    let claims = jwt::claims_without_verification(token)?;
    let key_id = jsonwebtoken::decode_header(token).ok()?.kid?;
    let subject = claims.get("sub")?.as_str()?;
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.@:".contains(c);
    let is_account = subject.starts_with(|c: char| c.is_ascii_alphanumeric())
        && subject.len() <= SUBJECT_BYTES_MAX
        && subject.chars().all(plain);
    let signer = match claims.get("iss").and_then(Json::as_str) {
        Some(issuer) if ISSUERS.contains(&issuer) => Signer::Google,
        _ => Signer::Subject,
    };
    is_account.then(|| (signer, subject.to_owned(), key_id))
}
