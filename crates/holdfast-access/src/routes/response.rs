//! Formats tokens for responses.

use crate::token::{Expiry, TokenRecord};
use holdfast_contract::{AuthReply, Object};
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
    }
}

/// The `data` object of a lookup. Pass an empty `id` if the response must not contain the token.
pub(super) fn lookup(id: &str, record: &TokenRecord, now_ms: u64) -> Object {
    let meta = record
        .meta
        .iter()
        .map(|(key, value)| (key.clone(), Json::from(value.as_str())));
    let meta: Map<String, Json> = meta.collect();
    let mut data = Object::new();
    let mut put = |key: &str, value: Json| data.insert(key.to_owned(), value);
    put("accessor", record.accessor.as_str().into());
    put("creation_time", (record.created_ms / 1000).into());
    put("creation_ttl", record.ttl_s.into());
    put("display_name", record.display_name.as_str().into());
    put("entity_id", record.entity_id.as_str().into());
    put(
        "expire_time",
        match record.expiry {
            Expiry::Never | Expiry::WithMount => Json::Null,
            Expiry::At(end_ms) => rfc3339(end_ms).into(),
        },
    );
    put("explicit_max_ttl", record.explicit_max_ttl_s.into());
    put("id", id.into());
    put("issue_time", rfc3339(record.created_ms).into());
    put(
        "meta",
        if meta.is_empty() {
            Json::Null
        } else {
            Json::Object(meta)
        },
    );
    put("num_uses", record.num_uses.into());
    put("orphan", record.is_orphan().into());
    put("path", record.path.as_str().into());
    put("policies", record.policies.clone().into());
    put("renewable", record.renewable.into());
    put("ttl", record.seconds_left(now_ms).into());
    put(
        "type",
        if record.is_batch() {
            "batch"
        } else {
            "service"
        }
        .into(),
    );
    if !record.role.is_empty() {
        put("role", record.role.as_str().into());
    }
    if !record.bound_cidrs.is_empty() {
        put("bound_cidrs", record.bound_cidrs.clone().into());
    }
    if record.period_s > 0 {
        put("period", record.period_s.into());
    }
    if record.renewed_ms > 0 {
        put("last_renewal", rfc3339(record.renewed_ms).into());
        put("last_renewal_time", (record.renewed_ms / 1000).into());
    }
    data
}
