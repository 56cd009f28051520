//! Finds the folders that `holdfast app create` has made: for its members by their rights, and for administrators by the
//! policies.

use super::Place;
use crate::admin::calls::{details, optional};
use crate::api::{Client, Failure};
use crate::kit::Rights;
use crate::text::{members_of, plain};
use holdfast_team::app::AppSpec;
use serde_json::Value as Json;
use std::collections::BTreeSet;

/// Maximum number of applications on the web UI's overview.
const SHOWN_MAX: usize = 50;
const POLICIES: &str = "sys/policies/acl/";
const DEVELOPERS: &str = "-developers";

/// The folders that the user may list, and in which rules name the `subkeys` of single secrets.
fn by_rights(patterns: &Json) -> BTreeSet<String> {
    let folder = |(pattern, _): (&String, &Json)| {
        let (mount, rest) = pattern.split_once("/subkeys/")?;
        let (name, environment) = rest.split_once('/')?;
        let is_listed = patterns[format!("{mount}/metadata/{name}/")].is_object();
        (is_listed && !environment.contains(['/', '*', '+'])).then(|| format!("{mount}/{name}/"))
    };
    members_of(patterns).filter_map(folder).collect()
}

fn by_policy(policy: &Json) -> Option<String> {
    let spec = AppSpec::of_policy(
        policy["name"].as_str()?.strip_suffix(DEVELOPERS)?,
        &plain(&policy["policy"]),
    )?;
    Some(format!("{}/{}/", spec.mount, spec.name))
}

/// The first folders, such as `secret/shop/`, and whether there are more.
pub(crate) async fn applications(
    client: Client<'_>,
    may_list_policies: bool,
) -> Result<(Vec<String>, bool), Failure> {
    let (mut folders, mut policies) = (by_rights(&client.patterns().await), Vec::new());
    if may_list_policies {
        policies = optional(client.list(POLICIES).await)?.unwrap_or_default();
        policies.retain(|name| name.ends_with(DEVELOPERS));
        let first = &policies[..policies.len().min(SHOWN_MAX)];
        folders.extend(
            details(client, POLICIES.trim_end_matches('/'), None, first)
                .await?
                .iter()
                .filter_map(by_policy),
        );
    }
    let has_more = folders.len().max(policies.len()) > SHOWN_MAX;
    Ok((folders.into_iter().take(SHOWN_MAX).collect(), has_more))
}

pub(super) async fn is_application(client: Client<'_>, place: &Place) -> bool {
    if !place.versioned || place.path.matches('/').count() != 1 {
        return false;
    }
    let policy = format!("{POLICIES}{}{DEVELOPERS}", place.name());
    by_rights(&client.patterns().await).contains(&place.full())
        || Rights::ask(client, &[&policy]).await.may(&policy, "read")
            && client
                .read(&policy)
                .await
                .is_ok_and(|policy| by_policy(&policy) == Some(place.full()))
}
