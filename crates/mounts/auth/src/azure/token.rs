//! The access token of a login: whose it is, and for which resource Azure has issued it.

use super::unavailable;
use crate::requests::invalid;
use holdfast_connectors::azure::Tenant;
use holdfast_connectors::jwt::{self, Claims};
use holdfast_contract::{BoxFuture, Context, Lookup, LookupError, Refusal, Work};
use serde_json::Value as Json;
use zeroize::Zeroizing;

/// What a valid token says.
pub(super) struct Identity {
    /// The object ID of the service principal.
    pub(super) principal: String,
    pub(super) app_id: String,
    pub(super) groups: Vec<String>,
    /// The ID of the resource on which the client runs, or else of its managed identity; empty if the token has neither.
    pub(super) origin: String,
}

#[derive(Clone, PartialEq)]
struct Verify(Tenant, Zeroizing<String>);

impl Lookup for Verify {
    type Answer = Option<Claims>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async { self.0.verify(&self.1).await.map_err(unavailable) })
    }
}

impl Identity {
    pub(super) fn of(
        ctx: &mut Context<'_>,
        tenant: &Tenant,
        audience: &str,
        token: &str,
    ) -> Result<Self, Refusal> {
        if jwt::claims_without_verification(token).is_none() {
            return Err(Refusal::field("jwt", "is malformed"));
        }
        let verified = ctx.lookup(&Verify(tenant.clone(), Zeroizing::new(token.to_owned())))?;
        let Some(claims) = &*verified else {
            return Err(invalid(
                "the token is not a version 1.0 access token that Entra ID has signed for the configured tenant",
            ));
        };
        Self::of_claims(claims, audience, ctx.txn.checked_date(ctx.now_ms())?.unix_s())
            .map_err(invalid)
    }

    fn of_claims(claims: &Claims, audience: &str, now_s: u64) -> Result<Self, &'static str> {
        let text = |name: &str| claims.get(name).and_then(Json::as_str).unwrap_or_default();
        let time = |name: &str| claims.get(name).and_then(Json::as_u64);
        if text("aud") != audience {
            return Err(
                "the token's audience is not the configured resource; they must be equal, including a final slash",
            );
        }
        if time("exp").is_none_or(|expires| expires <= now_s) {
            return Err("the token has expired");
        }
        if time("nbf").is_some_and(|begins| begins > now_s) {
            return Err("the token is not yet valid");
        }
        if text("oid").is_empty() {
            return Err("the token has no object ID");
        }
        let groups = claims
            .get("groups")
            .and_then(Json::as_array)
            .into_iter()
            .flatten()
            .filter_map(Json::as_str)
            .filter(|group| !group.is_empty());
        // With a user-assigned identity, `xms_mirid` names the identity and `xms_az_rid` the resource.
        let origin = match text("xms_az_rid") {
            "" => text("xms_mirid"),
            resource => resource,
        };
        Ok(Self {
            principal: text("oid").to_owned(),
            app_id: text("appid").to_owned(),
            groups: groups.map(str::to_owned).collect(),
            origin: origin.to_owned(),
        })
    }
}
