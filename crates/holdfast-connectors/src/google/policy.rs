//! Service accounts with roles: creates and deletes them, and changes the IAM policies of resources.

use super::{Account, Client, account_path, escape};
use crate::http::Error;
use crate::not_found;
use reqwest::Method;
use serde_json::{Value as Json, json};
use std::time::{Duration, Instant};

/// How long Google may take to know a new account. Less than the time limit of a lookup.
const KNOWN_WITHIN: Duration = Duration::from_secs(20);
/// Maximum number of attempts to update a Google IAM policy that is being changed concurrently.
const ATTEMPTS_MAX: u32 = 5;
/// Maximum length of a Google Cloud resource name in bytes.
const NAME_MAX: usize = 512;

/// A resource whose IAM policy can be changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    service: &'static str,
    /// The path below the service, with the version.
    path: String,
    reading: Reading,
}

/// How a service returns policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reading {
    Post,
    Get,
    /// Cloud Storage has a form of its own.
    Bucket,
}

/// The supported services.
const SERVICES: [(&str, &str, Reading); 8] = [
    ("cloudresourcemanager", "v3", Reading::Post),
    ("iam", "v1", Reading::Post),
    ("spanner", "v1", Reading::Post),
    ("pubsub", "v1", Reading::Get),
    ("cloudkms", "v1", Reading::Get),
    ("secretmanager", "v1", Reading::Get),
    ("artifactregistry", "v1", Reading::Get),
    ("storage", "storage/v1", Reading::Bucket),
];

impl Resource {
    /// The resource with a full name such as `//pubsub.googleapis.com/projects/a/topics/b`, or `projects/a` for a project.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (service, path) = match name.strip_prefix("//") {
            Some(full) => full.split_once(".googleapis.com/")?,
            None => ("cloudresourcemanager", name),
        };
        let plain = |c: char| c.is_ascii_alphanumeric() || "/-_.@:~".contains(c);
        if name.len() > NAME_MAX || !path.chars().all(plain) || path.contains("..") {
            return None;
        }
        let known = SERVICES.iter().find(|(own, ..)| *own == service);
        let (service, version, reading) = *known?;
        let is_container = ["projects/", "folders/", "organizations/"]
            .iter()
            .any(|start| path.starts_with(start));
        let path = match reading {
            Reading::Bucket => format!("b/{}/iam", path.rsplit_once("buckets/")?.1),
            _ if is_container => path.to_owned(),
            _ => return None,
        };
        Some(Self {
            service,
            path: format!("{version}/{path}"),
            reading,
        })
    }
}

/// The email address of an account in a project.
#[must_use]
pub fn email_of(account_id: &str, project: &str) -> String {
    // Old projects belong to a domain: `example.com:project`.
    let project = match project.split_once(':') {
        Some((domain, project)) => format!("{project}.{domain}"),
        None => project.to_owned(),
    };
    format!("{account_id}@{project}.iam.gserviceaccount.com")
}

impl Client<'_> {
    /// Creates an account, unless it exists.
    ///
    /// # Errors
    /// When Google does not answer, or refuses.
    pub async fn create_account(&self, project: &str, email: &str) -> Result<Account, Error> {
        let id = email.split('@').next().unwrap_or_default();
        let url = self.url(
            "iam",
            &format!("projects/{}/serviceAccounts", escape(project)),
        );
        let body =
            json!({ "accountId": id, "serviceAccount": { "displayName": "Created by Holdfast" } });
        let answer = self.call(Method::POST, url, Some(&body)).await?;
        if answer.status == 409 {
            return self.describe(email).await;
        }
        answer.accepted()?.json()
    }

    /// Deletes an account, if it exists.
    ///
    /// # Errors
    /// When Google does not answer, or refuses.
    pub async fn delete_account(&self, email: &str) -> Result<(), Error> {
        let url = self.url("iam", &account_path(email));
        let answer = self.call(Method::DELETE, url, None).await?;
        if not_found::in_google(&answer) {
            return Ok(());
        }
        answer.accepted().map(drop)
    }

    /// Gives an account exactly these roles on a resource. Its roles with conditions are removed.
    /// With `only`, it keeps the roles that are not in that list, and those with a condition.
    ///
    /// # Errors
    /// When Google does not answer, or refuses.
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
            change(&mut new, email, roles, only);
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
        let answer = match resource.reading {
            Reading::Post => {
                let url = format!("{url}:getIamPolicy");
                self.call(Method::POST, url, Some(&options)).await?
            }
            Reading::Get => {
                let url = format!("{url}:getIamPolicy?options.requestedPolicyVersion=3");
                self.call(Method::GET, url, None).await?
            }
            Reading::Bucket => {
                let url = format!("{url}?optionsRequestedPolicyVersion=3");
                self.call(Method::GET, url, None).await?
            }
        };
        answer.accepted()?.json()
    }

    async fn set_policy(&self, resource: &Resource, policy: Json) -> Result<(), Error> {
        let url = self.host(resource.service, &resource.path);
        let answer = if resource.reading == Reading::Bucket {
            self.call(Method::PUT, url, Some(&policy)).await?
        } else {
            let url = format!("{url}:setIamPolicy");
            let body = json!({ "policy": policy });
            self.call(Method::POST, url, Some(&body)).await?
        };
        answer.accepted().map(drop)
    }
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
    bindings.retain(|binding| {
        binding["members"]
            .as_array()
            .is_none_or(|all| !all.is_empty())
    });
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
        change(
            &mut policy,
            "m@p",
            &["roles/a".to_owned(), "roles/b".to_owned()],
            None,
        );
        assert_eq!(policy["bindings"][0], conditional);
        assert_eq!(
            policy["bindings"][1]["members"],
            json!(["user:x", "serviceAccount:m@p"])
        );
        let new = json!({ "role": "roles/b", "members": ["serviceAccount:m@p"] });
        assert_eq!(policy["bindings"][2], new);
        policy["bindings"][1]["members"][1] = json!("deleted:serviceAccount:m@p?uid=1");
        let granted = policy.clone();
        change(
            &mut policy,
            "m@p",
            &[],
            Some(&["roles/unrelated".to_owned()]),
        );
        assert_eq!(policy, granted);
        change(&mut policy, "m@p", &[], None);
        assert_eq!(policy, before);
    }

    #[test]
    fn resources_have_one_path() {
        for (name, expected) in [
            ("projects/a", Some("v3/projects/a")),
            (
                "//cloudresourcemanager.googleapis.com/folders/1",
                Some("v3/folders/1"),
            ),
            (
                "//storage.googleapis.com/projects/_/buckets/b",
                Some("storage/v1/b/b/iam"),
            ),
            (
                "//storage.googleapis.com/buckets/b",
                Some("storage/v1/b/b/iam"),
            ),
            (
                "//pubsub.googleapis.com/projects/a/topics/b",
                Some("v1/projects/a/topics/b"),
            ),
            ("//evil.example/projects/a", None),
            ("//pubsub.googleapis.com/projects/../b", None),
            ("//pubsub.googleapis.com/projects/a?b", None),
            ("a", None),
        ] {
            let found = Resource::parse(name).map(|found| found.path);
            assert_eq!(found.as_deref(), expected, "{name}");
        }
    }
}
