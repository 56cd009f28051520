//! Vault stores a short token, but gives most clients a longer text that contains it.
//!
//! The signatures in these texts are not checked: the short token is a credential by itself.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message as _;
use serde::Deserialize;
use zeroize::Zeroizing;

/// `hvs.` and the version of a server-side consistent token.
const LONG: &str = "hvs.CAE";
/// `{"alg":"ES512",`, with which Vault's wrapping tokens begin if they are JWTs.
const JWT: &str = "eyJhbGciOiJFUzUxMiIs";

#[derive(prost::Message)]
#[prost(skip_debug)]
struct Signed {
    #[prost(message, optional, tag = "3")]
    token: Option<Inner>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
struct Inner {
    #[prost(string, tag = "1")]
    short: String,
}

#[derive(Deserialize)]
struct Claims {
    jti: String,
    #[serde(rename = "type")]
    kind: String,
}

/// The short token in a longer text; `None` for all other texts.
pub(crate) fn short(token: &str) -> Option<Zeroizing<String>> {
    let decode = |text: &str| URL_SAFE_NO_PAD.decode(text).ok().map(Zeroizing::new);
    let short = if token.starts_with(LONG) {
        let bytes = decode(token.split('.').nth(1)?)?;
        Signed::decode(bytes.as_slice()).ok()?.token?.short
    } else if token.starts_with(JWT) {
        let claims: Claims = serde_json::from_slice(&decode(token.split('.').nth(1)?)?).ok()?;
        (claims.kind == "wrapping").then_some(claims.jti)?
    } else {
        return None;
    };
    let short = Zeroizing::new(short);
    (short.starts_with("hvs.") || short.starts_with("s.")).then_some(short)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{ROOT, TestNode};
    use crate::revoke_token;
    use serde_json::json;

    /// A token of Vault 2.0.1 as its client has it, and as Vault stores it.
    fn forms() -> (String, String) {
        let long = "CAESIAGg-tVc8qYlMS9NfICUAou7Qj7hw-4zNRR8Mu4MyDoEGh4KHGh2cy45cUdNV1NOSHIzblBYenFOUGlNcmRxalc";
        let short = "9qGMWSNHr3nPXzqNPiMrdqjW";
        (format!("hvs.{long}"), format!("hvs.{short}"))
    }

    fn jwt(kind: &str, jti: &str) -> String {
        let claims = json!({ "jti": jti, "type": kind, "exp": 1 }).to_string();
        format!("{JWT}.{}.c2ln", URL_SAFE_NO_PAD.encode(claims))
    }

    #[test]
    fn only_vaults_long_forms_contain_a_short_token() {
        let (long, stored) = forms();
        for text in [long.clone(), jwt("wrapping", &stored)] {
            assert_eq!(short(&text).as_deref(), Some(&stored));
        }
        let others = [
            long[..long.len() - 4].to_owned(),
            format!("{LONG}{}", "A".repeat(21)),
            jwt("access", &stored),
            jwt("wrapping", "chosen"),
            JWT.to_owned(),
            stored,
        ];
        for text in others {
            assert!(short(&text).is_none(), "{text}");
        }
    }

    #[test]
    fn spellings_of_a_token_share_uses_and_revocation() {
        let (node, (long, stored)) = (TestNode::new(), forms());
        let body = json!({ "id": stored, "policies": ["default"], "num_uses": 5 });
        node.child(ROOT, body);
        node.read(&stored, "auth/token/lookup-self");
        let own = node.read(&long, "auth/token/lookup-self").data();
        assert_eq!((&own["id"], &own["num_uses"]), (&json!(long), &json!(3)));
        node.commit(|txn| revoke_token(txn, &long).unwrap());
        assert!(!node.is_valid(&stored));
    }

    #[test]
    fn chosen_id_in_the_long_form_stays_a_token_of_its_own() {
        let (node, (long, stored)) = (TestNode::new(), forms());
        node.child(ROOT, json!({ "id": long, "policies": ["default"] }));
        assert!(node.is_valid(&long) && !node.is_valid(&stored));
        node.commit(|txn| revoke_token(txn, &long).unwrap());
        assert!(!node.is_valid(&long));
    }
}
