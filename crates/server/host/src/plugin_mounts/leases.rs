//! The leases of a plugin's secrets. A plugin creates a secret before it says how to revoke it, so the lease follows it.

use super::calls::{self, CallPurpose};
use super::fence;
use super::kinds::own_request;
use super::response::{self, LeaseTerms};
use super::storage::FencedHost;
use holdfast_barrier::Freshness;
use holdfast_connectors::plugin::redaction;
use holdfast_contract::{Context, Lease, LeaseHandlers, NewLease, Object, Refusal, Reply, mounts};
use holdfast_lease::leases;
use holdfast_lease::limits::{self, Counted};
use holdfast_proto::backendplugin::{
    BackendRequest, BackendResponse, ClientConnection, LeaseOptions, LeasedSecret, Number,
    RequestReply,
};
use holdfast_types::NamespaceId;
use serde::{Deserialize, Serialize};

/// Time in milliseconds after which the secret of a plugin is revoked if no client has received it.
const PENDING_MS: u64 = 60_000;

pub(super) const HANDLERS: LeaseHandlers = LeaseHandlers {
    create: None,
    renew: |ctx, lease, increment_s| renew(ctx, lease, increment_s).map(drop),
    revoke,
};

/// The data of a lease: what the plugin gets back for a renewal or a revocation.
#[derive(Serialize, Deserialize)]
pub(super) struct PluginSecret {
    /// That of the request, within the mount.
    path: String,
    /// JSON, as the plugin has sent it.
    internal_data: String,
    /// That of the last response, also JSON.
    data: String,
    ttl_ns: i64,
    max_ttl_ns: i64,
    renewable: bool,
}

impl PluginSecret {
    /// The secret in a reply, also in one that is an error or will be refused.
    pub(super) fn of(path: String, reply: &RequestReply) -> Option<Self> {
        let secret = Self::in_response(path, reply.response.as_ref()?)?;
        // Version 1 of the KV plugin gives each value such a secret for its TTL, and cannot revoke it.
        let is_hint =
            !secret.renewable && ["", "null", "{}"].contains(&secret.internal_data.as_str());
        (!is_hint).then_some(secret)
    }

    fn in_response(path: String, response: &BackendResponse) -> Option<Self> {
        let secret = response.secret.as_ref()?;
        let options = secret.lease_options.unwrap_or_default();
        Some(Self {
            path,
            internal_data: secret.internal_data.clone(),
            data: response.data.clone(),
            ttl_ns: options.ttl,
            max_ttl_ns: options.max_ttl,
            renewable: options.renewable,
        })
    }

    pub(super) fn request(
        &self,
        operation: &str,
        issued_s: i64,
        increment_s: u64,
    ) -> BackendRequest {
        let increment =
            i64::try_from(increment_s).unwrap_or(i64::MAX).saturating_mul(1_000_000_000);
        let lease_options = Some(LeaseOptions {
            ttl: self.ttl_ns,
            renewable: self.renewable,
            increment,
            issue_time: Some(Number { number: issued_s }),
            max_ttl: self.max_ttl_ns,
        });
        BackendRequest {
            operation: operation.to_owned(),
            path: self.path.clone(),
            data: self.data.clone(),
            secret: Some(LeasedSecret { lease_options, internal_data: self.internal_data.clone() }),
            connection: Some(ClientConnection::default()),
            ..BackendRequest::default()
        }
    }

    /// The error of a renewal or a revocation is stored and logged, so it loses the texts in the secret.
    fn redacted(&self, refusal: Refusal) -> Refusal {
        let objects =
            [&self.data, &self.internal_data].map(|json| serde_json::from_str::<Object>(json).ok());
        let texts =
            objects.iter().flatten().flat_map(Object::values).filter_map(|value| value.as_str());
        let secrets: Vec<&str> = texts.filter(|text| redaction::is_long(text)).collect();
        response::for_operators(refusal, &secrets)
    }
}

pub(super) fn is_success(reply: &RequestReply) -> bool {
    let data = reply
        .response
        .as_ref()
        .and_then(|response| serde_json::from_str::<Object>(&response.data).ok());
    reply.err.is_none() && data.as_ref().and_then(response::error_in).is_none()
}

/// Returns the path of the lease, and whether it exceeds a quota. The secret exists, so the lease is also stored if its
/// process was fenced meanwhile.
pub(super) async fn commit_pending(
    host: &FencedHost,
    secret: &PluginSecret,
) -> Result<(String, bool), Refusal> {
    let (root, mut random) = (NamespaceId::ROOT, [0; 16]);
    host.barrier.environment().fill(&mut random);
    let path =
        format!("{}/{:032x}", secret.path.trim_end_matches('/'), u128::from_be_bytes(random));
    let path = path.trim_start_matches('/').to_owned();
    let exceeds_quota = fence::commit(&host.barrier, Freshness::Stale, |txn| {
        let gone = || Refusal::Invalid("the mount was disabled".to_owned());
        let (_, is_removed) = mounts::by_id(txn, root, host.mount)?.ok_or_else(gone)?;
        let counted = Counted::Lease(host.mount, &path);
        let exceeds_quota = !limits::take(txn, root, counted)?;
        if exceeds_quota {
            // Its deletion gives it back to each limit.
            txn.discard_writes();
            limits::add(txn, root, counted)?;
        }
        let mut lease =
            Lease::new(host.mount, path.clone(), String::new(), NewLease::new(secret).into_data());
        lease.issued_ms = txn.stamp_ms();
        lease.expires_ms = if is_removed { txn.now_ms() } else { lease.issued_ms + PENDING_MS };
        let due_ms = Some(lease.expires_ms);
        leases::store(txn, root, &mut lease, due_ms)?;
        Ok(exceeds_quota)
    });
    let exceeds_quota = exceeds_quota.await?;
    Ok((path, exceeds_quota))
}

fn request_for(
    ctx: &Context<'_>,
    lease: &Lease,
    operation: &str,
    increment_s: u64,
) -> Result<(PluginSecret, BackendRequest), Refusal> {
    let secret: PluginSecret = lease.data()?;
    let issued_s = i64::try_from(ctx.txn.date(lease.issued_ms).unix_ms() / 1000).unwrap_or(0);
    let request = own_request(ctx, secret.request(operation, issued_s, increment_s));
    Ok((secret, request))
}

/// What a plugin says when it renews a secret.
pub struct PluginRenewal {
    pub terms: LeaseTerms,
    /// The new data of the lease.
    pub lease_data: String,
    /// With the plugin's data and warnings.
    pub reply: Reply,
}

/// `increment_s` is what the client has asked for; 0 = nothing.
pub fn renew(
    ctx: &mut Context<'_>,
    lease: &Lease,
    increment_s: u64,
) -> Result<PluginRenewal, Refusal> {
    let (secret, request) = request_for(ctx, lease, "renew", increment_s)?;
    let reply = calls::look_up::<true, _>(ctx, CallPurpose::Other, &request)?;
    let (response, data) = response::check(ctx.mount, reply)?.unwrap_or_default();
    let renewed = PluginSecret::in_response(secret.path, &response);
    let renewed = renewed.ok_or_else(|| response::forbidden(ctx.mount, "renews no secret"))?;
    let warnings =
        response.warnings.iter().map(|text| response::without_forgery(text, 200)).collect();
    Ok(PluginRenewal {
        terms: LeaseTerms::of(response.secret.and_then(|secret| secret.lease_options).as_ref()),
        lease_data: NewLease::new(&renewed).into_data(),
        reply: Reply { data, warnings, ..Reply::none() },
    })
}

fn revoke(ctx: &mut Context<'_>, lease: &Lease) -> Result<(), Refusal> {
    let (secret, request) = request_for(ctx, lease, "revoke", 0)?;
    let purpose = CallPurpose::Revocation(lease.path.clone());
    let reply = calls::look_up::<true, _>(ctx, purpose, &request)?;
    response::check(ctx.mount, reply).map(drop).map_err(|refusal| secret.redacted(refusal))
}
