//! The `auth` objects of records, which describe the caller's token or a new one.

use crate::hasher::Hasher;
use crate::members::{Members, PART_BYTES};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use holdfast_contract::{AuthReply, Caller, Namespace};
use holdfast_types::Date;
use serde::Serialize;
use sha2::{Digest, Sha256};
use std::borrow::Cow;

/// What the check of a request against the caller's policies found.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct PolicyResult {
    /// The caller may send the request.
    pub allowed: bool,
    /// It is a write whose target does not exist.
    pub creates: bool,
    /// The policies that grant the capability.
    pub granting: Vec<String>,
}

/// What records say about a token, beyond its [`Caller`].
pub struct TokenDetails<'a> {
    /// Its own policies, without those of its entity.
    pub policies: &'a [String],
    /// Its metadata, which is not hashed, as in Vault.
    pub metadata: &'a [(String, String)],
    /// Whether it is a batch token.
    pub is_batch: bool,
    /// Its initial TTL in seconds.
    pub ttl_s: u64,
    /// When it was created, milliseconds since the Unix epoch.
    pub created_ms: Option<u64>,
    /// Its remaining uses, 0 = unlimited.
    pub uses: u64,
}

impl TokenDetails<'_> {
    pub(crate) fn add_to(&self, auth: &mut Members, uses_name: &'static str) {
        auth.add("token_policies", self.policies);
        auth.add_pairs("metadata", self.metadata.iter().map(|(name, value)| (name, value)));
        auth.add_safe("token_type", if self.is_batch { "batch" } else { "service" });
        auth.add("token_ttl", &self.ttl_s);
        if let Some(ms) = self.created_ms {
            auth.add_safe(
                "token_issue_time",
                &holdfast_types::rfc3339(Date::from_unix_ms(ms - ms % 1000)),
            );
        }
        if self.uses > 0 {
            auth.add(uses_name, &self.uses);
        }
    }
}

#[derive(Serialize)]
struct GrantingPolicy<'a> {
    name: &'a str,
    namespace_id: &'a str,
    r#type: &'a str,
}

impl PolicyResult {
    pub(crate) fn add_to(&self, auth: &mut Members, home: &Namespace) {
        let mut results = Members::with_capacity(128);
        results.add("allowed", &self.allowed);
        if !self.granting.is_empty() {
            let namespace_id = &*namespace_id(home);
            let policies = self.granting.iter().map(|name| GrantingPolicy {
                name,
                namespace_id,
                r#type: "acl",
            });
            results.add("granting_policies", &policies.collect::<Vec<_>>());
        }
        auth.add_object("policy_results", &results);
    }
}

pub(crate) fn namespace_id(namespace: &Namespace) -> Cow<'static, str> {
    match &*namespace.path {
        "" => "root".into(),
        _ => namespace.id.to_string().into(),
    }
}

/// The entity's ID. Without one, Vault's digest of the sorted policies and the namespace.
pub(crate) fn client_id(caller: &Caller) -> Cow<'_, str> {
    if !caller.entity_id.is_empty() {
        return Cow::Borrowed(&caller.entity_id);
    }
    let text = caller.policies.join("\x7f") + "\0" + &namespace_id(&caller.home);
    BASE64_STANDARD.encode(Sha256::digest(text)).into()
}

pub(crate) fn new_token(token: &AuthReply, hasher: &Hasher) -> Members {
    let mut auth = Members::with_capacity(PART_BYTES);
    auth.add("client_token", &hasher.present(&token.client_token));
    auth.add("accessor", &hasher.present(&token.accessor));
    auth.add_present("display_name", &token.display_name);
    auth.add("policies", &token.policies);
    auth.add("identity_policies", &token.identity_policies);
    auth.add("entity_id", &token.entity_id);
    let details = TokenDetails {
        policies: &token.token_policies,
        metadata: token.metadata.as_deref().unwrap_or_default(),
        is_batch: token.is_batch,
        ttl_s: token.lease_duration_s,
        created_ms: None,
        uses: token.num_uses,
    };
    details.add_to(&mut auth, "num_uses");
    auth
}
