//! Ends the tokens that a person has got through a password or a membership, when that is taken away.

use crate::api::{TeamApi, read, text, typed, write};
use crate::app::AppSpec;
use crate::leak_plan::{REACH, revoke_accessor};
use crate::people::{internal_group, set_member};
use holdfast_wire::LeakedTokens;
use serde_json::json;

/// The server lists this many tokens of an entity.
const LISTED_TOKENS: usize = 500;

/// Revokes an entity's tokens by the API path that issued them, which begins with the namespace. Returns their number.
pub(crate) async fn revoke_issued<A: TeamApi>(
    api: &A,
    entity: &str,
    is_meant: impl Fn(&str) -> bool,
) -> Result<usize, A::Error> {
    let mut count = 0;
    loop {
        let listed = write(api, REACH, json!({ "entity": entity })).await?;
        let (tokens, before) = (typed::<A, LeakedTokens>(REACH, &listed)?.tokens, count);
        for token in &tokens {
            // A node of an earlier release does not say where a token is from.
            let path = token.path.as_deref();
            if is_meant(path.ok_or_else(|| A::refusal("", "the tokens' origins are unknown"))?) {
                revoke_accessor(api, &token.accessor).await?;
                count += 1;
            }
        }
        if tokens.len() < LISTED_TOKENS {
            return Ok(count);
        }
        if count == before {
            return Err(A::refusal("", "the person has too many tokens to examine"));
        }
    }
}

/// Removes a person from the group at an API path. Returns whether that changed the group. A developer of an
/// application also loses the tokens for its protected environments, whose policies do not come from the group.
pub async fn leave_group<A: TeamApi>(
    api: &A,
    group_path: &str,
    entity: &str,
) -> Result<bool, A::Error> {
    let group = internal_group(api, group_path, true).await?;
    let was_member = set_member(api, group_path, ("entity", entity), false).await?;
    if let Some(app) = text(&group["name"]).strip_suffix("-developers") {
        end_elevations(api, app, entity).await.map_err(|error| {
            let text =
                "the membership has ended, but access that was approved can last for 4 hours";
            A::refusal(
                "",
                &format!("{text}, because it was not revoked: {}", A::describe(&error).1),
            )
        })?;
    }
    Ok(was_member)
}

async fn end_elevations<A: TeamApi>(api: &A, app: &str, entity: &str) -> Result<(), A::Error> {
    let policy = read(api, &format!("sys/policies/acl/{app}-developers")).await?;
    let spec = policy.and_then(|policy| AppSpec::of_policy(app, text(&policy["policy"])));
    let Some(spec) = spec.filter(|spec| !spec.protect.is_empty()) else { return Ok(()) };
    let is_elevated = |path: &str| {
        spec.protect.iter().any(|env| path.ends_with(&format!("auth/token/create/{app}-{env}")))
    };
    revoke_issued(api, entity, is_elevated).await.map(drop)
}
