//! Cookies, and the proof that a form comes from a page of this origin.
//!
//! The visitor cookie contains random bytes and exists before sign-in; the session cookie contains
//! the token. Scripts can read neither, and browsers send both only with same-site requests.
//!
//! A form contains a hash of the session's token, or of the visitor's random bytes if nobody is signed in. Other sites know
//! neither, so they can neither send forms for the user nor sign the user in as somebody else.

use crate::text::When;
use data_encoding::BASE64URL_NOPAD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Maximum size in bytes of a web UI cookie with its name and attributes, as browsers require.
const COOKIE_BYTES_MAX: usize = 4000;
/// Contexts for hashes. They must differ from one another.
const FORMS: &str = "holdfast ui 2026 forms";
const LOGINS: &str = "holdfast ui 2026 oidc client nonce";

/// A signed-in user.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Session {
    #[serde(rename = "t")]
    pub(crate) token: String,
    #[serde(rename = "n", default)]
    pub(crate) namespace: String,
    /// The namespace in which the user signed in, once the user has switched to another.
    #[serde(rename = "h", default, skip_serializing_if = "Option::is_none")]
    pub(crate) home: Option<String>,
    /// The user's name, to show it.
    #[serde(rename = "u", default)]
    pub(crate) name: String,
    /// Whether the UI has created the token, by a login. Signing out revokes it then.
    #[serde(rename = "l", default)]
    pub(crate) by_login: bool,
    /// When the token is to be renewed, in seconds since the Unix epoch; 0 = never.
    #[serde(rename = "r", default)]
    pub(crate) renew_at_s: u64,
    /// Whether the user could search the audit log when the session began.
    #[serde(rename = "a", default)]
    pub(crate) sees_audit: bool,
    /// The user's request for a token role, while it waits for approval.
    #[serde(rename = "q", default, skip_serializing_if = "Option::is_none")]
    pub(crate) requested: Option<RoleRequest>,
    /// The token of that role, which the pages of secrets use.
    #[serde(rename = "e", default, skip_serializing_if = "Option::is_none")]
    pub(crate) elevated: Option<Elevation>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct RoleRequest {
    pub(crate) role: String,
    pub(crate) namespace: String,
    pub(crate) accessor: String,
    /// It works only together with the session's token.
    pub(crate) wrapping_token: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Elevation {
    pub(crate) role: String,
    pub(crate) namespace: String,
    pub(crate) token: String,
    /// Seconds since the Unix epoch.
    pub(crate) expires_s: u64,
}

impl Elevation {
    pub(crate) fn expires(&self) -> Option<When> {
        When::from_unix(self.expires_s.try_into().ok()?)
    }
}

/// Somebody who may not be signed in yet.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Visitor {
    #[serde(rename = "i")]
    id: String,
    /// Where to continue after a login at an identity provider.
    #[serde(rename = "n", default)]
    pub(crate) namespace: String,
    #[serde(rename = "x", default)]
    pub(crate) next: String,
}

impl Visitor {
    pub(crate) fn new() -> Self {
        let mut id = [0; 24];
        // Without random bytes, no form of this visitor is accepted.
        let filled = getrandom::fill(&mut id).is_ok();
        Self {
            id: if filled { BASE64URL_NOPAD.encode(&id) } else { String::new() },
            ..Self::default()
        }
    }

    /// Binds a login at an identity provider to this browser.
    pub(crate) fn login_nonce(&self) -> String {
        let key = blake3::derive_key(LOGINS, self.id.as_bytes());
        BASE64URL_NOPAD.encode(&key)
    }
}

/// What a form must contain.
pub(crate) fn form_token(session: Option<&Session>, visitor: &Visitor) -> String {
    let secret = session.map_or(&visitor.id, |session| &session.token);
    let key = blake3::derive_key(FORMS, secret.as_bytes());
    blake3::Hash::from_bytes(key).to_hex().to_string()
}

/// Whether a form contains it. Takes the same time for all wrong texts.
pub(crate) fn is_form_token(given: &str, session: Option<&Session>, visitor: &Visitor) -> bool {
    let secret = session.map_or(&visitor.id, |session| &session.token);
    let expected = blake3::Hash::from_bytes(blake3::derive_key(FORMS, secret.as_bytes()));
    !secret.is_empty() && blake3::Hash::from_hex(given).is_ok_and(|given| given == expected)
}

/// The names and attributes of the cookies.
#[derive(Clone, Copy)]
pub(crate) struct Cookies {
    /// Whether the browser uses HTTPS. The prefix `__Host-` then keeps other hosts of the domain from setting them.
    pub(crate) secure: bool,
}

impl Cookies {
    pub(crate) const fn session(self) -> &'static str {
        if self.secure { "__Host-holdfast" } else { "holdfast" }
    }

    pub(crate) const fn visitor(self) -> &'static str {
        if self.secure { "__Host-holdfast-visitor" } else { "holdfast-visitor" }
    }

    const fn attributes(self) -> &'static str {
        if self.secure {
            "; Path=/; Secure; HttpOnly; SameSite=Strict"
        } else {
            "; Path=/ui; HttpOnly; SameSite=Strict"
        }
    }

    /// A cookie until the browser is closed. `None` if it is too large.
    pub(crate) fn set(self, name: &str, value: &impl Serialize) -> Option<String> {
        let value = serde_json::to_vec(value).ok()?;
        let value = BASE64URL_NOPAD.encode(&value);
        let cookie = format!("{name}={value}{}", self.attributes());
        (cookie.len() <= COOKIE_BYTES_MAX).then_some(cookie)
    }

    pub(crate) fn delete(self, name: &str) -> String {
        format!("{name}={}; Max-Age=0", self.attributes())
    }
}

/// Reads a cookie's value. `None` if it does not come from [`Cookies::set`].
pub(crate) fn read<T: DeserializeOwned>(value: &str) -> Option<T> {
    let value = BASE64URL_NOPAD.decode(value.as_bytes()).ok()?;
    serde_json::from_slice(&value).ok()
}
