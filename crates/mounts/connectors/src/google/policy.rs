//! Changes the roles of a service account in the IAM policies of resources.

use super::accounts::KNOWN_WITHIN;
use super::resource::Reading;
use super::{Client, Resource};
use crate::http::{Error, Request};
use reqwest::Method;
use reqwest::header::IF_MATCH;
use serde_json::{Value as Json, json};
use std::time::{Duration, Instant};

/// Maximum number of attempts to update a Google IAM policy that is being changed concurrently.
const ATTEMPTS_MAX: u32 = 5;

impl Client<'_> {
    /// Gives an account exactly these roles on a resource. Its roles with conditions are removed.
    /// With `only`, it keeps the roles that are not in that list, and those with a condition.
    pub async fn set_roles(
        &self,
        resource: &Resource,
        email: &str,
        roles: &[String],
        only: Option<&[String]>,
    ) -> Result<(), Error> {
        let started = Instant::now();
        let mut attempts = 1;
        loop {
            let old = self.policy(resource).await?;
            let mut new = old.clone();
            if resource.reading == Reading::Dataset {
                change_access(&mut new, email, roles, only);
            } else {
                change(&mut new, email, roles, only);
            }
            if new == old {
                return Ok(());
            }
            match self.set_policy(resource, new).await {
                // Another change came first.
                Err(Error::Refused { status, .. } | Error::Status { status, .. })
                    if matches!(status, 409 | 412) && attempts < ATTEMPTS_MAX =>
                {
                    attempts += 1;
                }
                // The account is new and not known everywhere.
                Err(Error::Refused { status: 400, .. })
                    if !roles.is_empty() && started.elapsed() < KNOWN_WITHIN =>
                {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                done => return done,
            }
        }
    }

    async fn policy(&self, resource: &Resource) -> Result<Json, Error> {
        // Otherwise Google omits conditions, and they would be lost when the policy is set.
        let options = json!({ "options": { "requestedPolicyVersion": 3 } });
        let url = self.host(resource.service, &resource.path);
        let request = match resource.reading {
            Reading::Post => Request::post(format!("{url}:getIamPolicy")).json(&options),
            Reading::Table => Request::post(format!("{url}:getIamPolicy")).json(&json!({})),
            Reading::Get => {
                Request::get(format!("{url}:getIamPolicy?options.requestedPolicyVersion=3"))
            }
            Reading::Bucket => Request::get(format!("{url}?optionsRequestedPolicyVersion=3")),
            Reading::Dataset => Request::get(format!("{url}?accessPolicyVersion=3")),
        };
        let policy: Json = self.send(request.idempotent()).await?.accepted()?.json()?;
        // A dataset always has an owner. Writing a list that was withheld would remove everybody's access.
        let is_withheld = resource.reading == Reading::Dataset && !policy["access"].is_array();
        if is_withheld || !policy.is_object() {
            let host = resource.service.to_owned();
            return Err(Error::Malformed { host });
        }
        Ok(policy)
    }

    async fn set_policy(&self, resource: &Resource, policy: Json) -> Result<(), Error> {
        let url = self.host(resource.service, &resource.path);
        let request = match resource.reading {
            Reading::Bucket => Request::new(Method::PUT, url).json(&policy),
            Reading::Dataset => Request::new(Method::PATCH, format!("{url}?accessPolicyVersion=3"))
                .header(IF_MATCH, policy["etag"].as_str().unwrap_or_default())
                .json(&json!({ "access": policy["access"] })),
            Reading::Post | Reading::Get | Reading::Table => {
                Request::post(format!("{url}:setIamPolicy")).json(&json!({ "policy": policy }))
            }
        };
        self.send(request).await?.accepted().map(drop)
    }
}

/// A dataset returns three roles under their legacy names.
fn dataset_role(role: &str) -> &str {
    match role {
        "OWNER" => "roles/bigquery.dataOwner",
        "WRITER" => "roles/bigquery.dataEditor",
        "READER" => "roles/bigquery.dataViewer",
        other => other,
    }
}

/// Like [`change`], for the access entries of a dataset. Those of views, groups and domains stay as they are.
fn change_access(dataset: &mut Json, email: &str, roles: &[String], only: Option<&[String]>) {
    let member = format!("serviceAccount:{email}");
    let deleted = format!("deleted:{member}?");
    let is_own = |entry: &Json| entry["userByEmail"] == email || entry["iamMember"] == member;
    let is_deleted = |entry: &Json| {
        let mut names = ["userByEmail", "iamMember"].into_iter();
        names.any(|name| entry[name].as_str().is_some_and(|it| it.starts_with(&deleted)))
    };
    let is_among = |entry: &Json, roles: &[String]| {
        let role = dataset_role(entry["role"].as_str().unwrap_or_default());
        entry["condition"].is_null() && roles.iter().any(|other| other == role)
    };
    let mut entries = dataset["access"].as_array().cloned().unwrap_or_default();
    entries.retain(|entry| {
        let is_wanted = is_among(entry, roles);
        let is_withdrawn = !is_wanted && only.is_none_or(|only| is_among(entry, only));
        !(is_withdrawn && (is_own(entry) || is_deleted(entry)))
    });
    for role in roles {
        let is_there = |entry: &Json| is_own(entry) && is_among(entry, std::slice::from_ref(role));
        if !entries.iter().any(is_there) {
            entries.push(json!({ "role": role, "userByEmail": email }));
        }
    }
    dataset["access"] = entries.into();
}

/// Replaces the roles of an account in a policy. Members that were deleted have another form.
fn change(policy: &mut Json, email: &str, roles: &[String], only: Option<&[String]>) {
    let member = format!("serviceAccount:{email}");
    let deleted = format!("deleted:{member}?");
    let mut bindings = policy["bindings"].as_array().cloned().unwrap_or_default();
    for binding in &mut bindings {
        let is_among = |roles: &[String]| {
            binding["condition"].is_null()
                && roles.iter().any(|role| binding["role"] == role.as_str())
        };
        let is_wanted = is_among(roles);
        if !is_wanted && only.is_some_and(|only| !is_among(only)) {
            continue;
        }
        if let Some(members) = binding["members"].as_array_mut() {
            members.retain(|other| {
                let other = other.as_str().unwrap_or_default();
                (is_wanted || other != member) && !other.starts_with(&deleted)
            });
            if is_wanted && !members.iter().any(|other| *other == member) {
                members.push(json!(member));
            }
        }
    }
    for role in roles {
        let is_there = |binding: &Json| binding["condition"].is_null() && binding["role"] == *role;
        if !bindings.iter().any(is_there) {
            bindings.push(json!({ "role": role, "members": [member] }));
        }
    }
    bindings.retain(|binding| binding["members"].as_array().is_none_or(|all| !all.is_empty()));
    if policy["bindings"].is_array() || !bindings.is_empty() {
        policy["bindings"] = json!(bindings);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_keeps_what_belongs_to_others() {
        let conditional =
            json!({ "role": "roles/a", "members": ["user:x"], "condition": { "title": "c" } });
        let other = json!({ "role": "roles/a", "members": ["user:x"] });
        let before = json!({ "etag": "e", "version": 3, "bindings": [conditional, other] });
        let mut policy = before.clone();
        change(&mut policy, "m@p", &["roles/a".to_owned(), "roles/b".to_owned()], None);
        assert_eq!(policy["bindings"][0], conditional);
        assert_eq!(policy["bindings"][1]["members"], json!(["user:x", "serviceAccount:m@p"]));
        let new = json!({ "role": "roles/b", "members": ["serviceAccount:m@p"] });
        assert_eq!(policy["bindings"][2], new);
        policy["bindings"][1]["members"][1] = json!("deleted:serviceAccount:m@p?uid=1");
        let granted = policy.clone();
        change(&mut policy, "m@p", &[], Some(&["roles/unrelated".to_owned()]));
        assert_eq!(policy, granted);
        change(&mut policy, "m@p", &[], None);
        assert_eq!(policy, before);
    }
}
