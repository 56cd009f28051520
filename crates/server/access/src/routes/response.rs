//! Formats tokens for responses.

use crate::token::{Expiry, State, TokenRecord, WRAPPING_POLICY};
use holdfast_contract::{AuthReply, Calendar, FollowUp, Identity, Object, Reply, shown_networks};
use holdfast_types::rfc3339;
use serde_json::{Map, Value as Json};

/// The `auth` object of a response. Pass an empty `token` if the response must not contain it.
#[must_use]
pub fn auth(token: &str, record: &TokenRecord, now_ms: u64) -> AuthReply {
    AuthReply {
        client_token: token.to_owned(),
        accessor: record.accessor.clone(),
        policies: record.policies.clone(),
        token_policies: record.policies.clone(),
        identity_policies: Vec::new(),
        metadata: (!record.meta.is_empty()).then(|| record.meta.clone()),
        lease_duration_s: record.seconds_left(now_ms),
        renewable: record.renewable,
        entity_id: record.entity_id.clone(),
        is_batch: record.is_batch(),
        orphan: record.is_orphan(),
        num_uses: record.num_uses,
        mfa: None,
        display_name: record.display_name.clone(),
    }
}

/// Has the pipeline add the policies of a token's entity to a response about the token.
pub(super) fn with_identity(mut reply: Reply, record: &TokenRecord) -> Reply {
    if !record.entity_id.is_empty() {
        let entity = record.entity_id.clone();
        reply.follow_up = Some(FollowUp::IdentityPolicies(record.namespace, entity));
    }
    reply
}

/// Adds the policies of a token's entity to the `data` of a lookup.
pub fn add_identity_policies(data: &mut Object, identity: &Identity) {
    let policies = identity.policies.clone();
    data.insert("identity_policies".to_owned(), policies.into());
    // Entities and groups have policies only in their own namespace.
    data.insert("external_namespace_policies".to_owned(), Map::new().into());
}

/// The `data` object of a lookup. Pass an empty `id` if the response must not contain the token.
pub(super) fn lookup(calendar: &Calendar, id: &str, record: &TokenRecord, now_ms: u64) -> Object {
    let time = |ms| Json::from(rfc3339(calendar.date(ms)));
    let seconds = |ms| Json::from(calendar.date(ms).unix_s());
    let meta: Map<String, Json> =
        record.meta.iter().map(|(key, value)| (key.clone(), Json::from(value.as_str()))).collect();
    let mut data = Object::new();
    let mut put = |key: &str, value: Json| data.insert(key.to_owned(), value);
    put("accessor", record.accessor.as_str().into());
    put("creation_time", seconds(record.created_ms));
    put("creation_ttl", record.ttl_s.into());
    let (display_name, num_uses) = if record.policies == [WRAPPING_POLICY] {
        // It can be unwrapped once.
        ("", Json::from(1))
    } else if record.state == State::Ending {
        // This request was its last use, and 0 would mean unlimited.
        (record.display_name.as_str(), Json::from(-1))
    } else {
        (record.display_name.as_str(), Json::from(record.num_uses))
    };
    put("display_name", display_name.into());
    put("entity_id", record.entity_id.as_str().into());
    put(
        "expire_time",
        match record.expiry {
            Expiry::Never | Expiry::WithMount => Json::Null,
            Expiry::At(end_ms) if record.is_batch() => time(end_ms),
            // The last valid millisecond. As in Vault, it is less than the TTL after `issue_time`;
            // Terraform truncates the difference to seconds.
            Expiry::At(end_ms) => time(end_ms.saturating_sub(1)),
        },
    );
    put("explicit_max_ttl", record.explicit_max_ttl_s.into());
    put("id", id.into());
    put("issue_time", time(record.created_ms));
    put("meta", (!meta.is_empty()).then_some(meta).into());
    put("num_uses", num_uses);
    put("orphan", record.is_orphan().into());
    put("path", record.path.as_str().into());
    put("policies", record.policies.clone().into());
    put("renewable", record.renewable.into());
    put("ttl", record.seconds_left(now_ms).into());
    let kind = if record.is_batch() { "batch" } else { "service" };
    put("type", kind.into());
    if !record.role.is_empty() {
        put("role", record.role.as_str().into());
    }
    if !record.bound_cidrs.is_empty() {
        put("bound_cidrs", shown_networks(&record.bound_cidrs).into());
    }
    if record.period_s > 0 {
        put("period", record.period_s.into());
    }
    if record.renewed_ms > 0 {
        put("last_renewal", time(record.renewed_ms));
        put("last_renewal_time", seconds(record.renewed_ms));
    }
    data
}
