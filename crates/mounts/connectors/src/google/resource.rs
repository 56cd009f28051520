//! Names of resources whose IAM policy can be changed.

/// Maximum length of a Google Cloud resource name in bytes.
const NAME_MAX: usize = 512;
const MANAGER: &str = "cloudresourcemanager";

/// A resource whose IAM policy can be changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    pub(super) service: &'static str,
    /// The path below the service, with the version.
    pub(super) path: String,
    pub(super) reading: Reading,
}

/// How a service returns policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    Post,
    Get,
    /// Cloud Storage has a form of its own.
    Bucket,
    /// A dataset of `BigQuery` has a list of access entries instead.
    Dataset,
    /// The policies of its tables have no conditions.
    Table,
}

/// The supported services: name, version, and the types that no other service of Google has. Only
/// those can be named without their service.
const SERVICES: [(&str, &str, Reading, &str); 11] = [
    (MANAGER, "v3", Reading::Post, "projects folders organizations"),
    ("iam", "v1", Reading::Post, "projects/serviceAccounts"),
    ("spanner", "v1", Reading::Post, "projects/instances/databases projects/instances/backups"),
    ("pubsub", "v1", Reading::Get, "projects/topics projects/subscriptions projects/schemas"),
    (
        "cloudkms",
        "v1",
        Reading::Get,
        "projects/locations/keyRings projects/locations/keyRings/cryptoKeys",
    ),
    ("secretmanager", "v1", Reading::Get, "projects/secrets"),
    ("artifactregistry", "v1", Reading::Get, ""),
    ("run", "v2", Reading::Get, "projects/locations/jobs"),
    ("cloudfunctions", "v2", Reading::Get, "projects/locations/functions"),
    ("bigquery", "bigquery/v2", Reading::Dataset, "projects/datasets projects/datasets/tables"),
    ("storage", "storage/v1", Reading::Bucket, "b buckets projects/buckets"),
];

impl Resource {
    /// The resource with a full name such as `//pubsub.googleapis.com/projects/a/topics/b`, a relative one such as
    /// `projects/a/topics/b`, or a self-link.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (named, path) = split(name)?;
        let plain = |c: char| c.is_ascii_alphanumeric() || "/-_.@:~".contains(c);
        if name.len() > NAME_MAX || !path.chars().all(plain) || path.contains("..") {
            return None;
        }
        let components: Vec<&str> = path.split('/').collect();
        if components.contains(&"") {
            return None;
        }
        let kind: Vec<&str> = components.iter().copied().step_by(2).collect();
        let kind = kind.join("/");
        let is_among = |kinds: &str| {
            components.len().is_multiple_of(2) && kinds.split(' ').any(|known| known == kind)
        };
        let known = SERVICES.iter().find(|(own, .., kinds)| match named {
            Some(named) => *own == named,
            None => is_among(kinds),
        });
        let (service, version, reading, kinds) = *known?;
        // Most services have more types than those, all with policies of the same form.
        let is_other = match service {
            MANAGER | "bigquery" => false,
            "storage" => matches!(components[..], [.., "buckets", _]),
            _ => path.starts_with("projects/"),
        };
        if !is_among(kinds) && !is_other {
            return None;
        }
        let (path, reading) = match reading {
            Reading::Bucket => (format!("{version}/b/{}/iam", components.last()?), reading),
            Reading::Dataset if kind.ends_with("/tables") => {
                (format!("{version}/{path}"), Reading::Table)
            }
            _ => (format!("{version}/{path}"), reading),
        };
        Some(Self { service, path, reading })
    }

    pub(super) fn service_account(path: &str) -> Self {
        Self { service: "iam", path: format!("v1/{path}"), reading: Reading::Post }
    }
}

/// The service, if the name has one, and the relative name.
fn split(name: &str) -> Option<(Option<&str>, &str)> {
    if let Some(link) = name.strip_prefix("https://") {
        let (service, path) = link.split_once(".googleapis.com/")?;
        return Some((Some(service), path.get(path.find("projects/")?..)?));
    }
    let Some(full) = name.strip_prefix("//") else {
        return Some((None, name));
    };
    let (service, path) = full.split_once(".googleapis.com/")?;
    Some((Some(service), path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_belong_to_one_service() {
        let dataset = "bigquery bigquery/v2/projects/a/datasets/b";
        let bucket = "storage storage/v1/b/b/iam";
        let topic = "pubsub v1/projects/a/topics/b";
        for (name, expected) in [
            ("projects/a", "cloudresourcemanager v3/projects/a"),
            (
                "//cloudresourcemanager.googleapis.com/folders/1",
                "cloudresourcemanager v3/folders/1",
            ),
            ("//storage.googleapis.com/projects/_/buckets/b", bucket),
            ("//storage.googleapis.com/buckets/b", bucket),
            ("buckets/b", bucket),
            ("//pubsub.googleapis.com/projects/a/topics/b", topic),
            ("projects/a/topics/b", topic),
            ("projects/a/datasets/b", dataset),
            ("https://bigquery.googleapis.com/bigquery/v2/projects/a/datasets/b", dataset),
            (
                "//run.googleapis.com/projects/a/locations/l/services/s",
                "run v2/projects/a/locations/l/services/s",
            ),
            ("projects/a/locations/l/services/s", ""),
            ("//cloudresourcemanager.googleapis.com/projects/a/topics/b", ""),
            ("buckets/b/objects/o", ""),
            ("projects/a/topics", ""),
            ("projects/", ""),
            ("//evil.example/projects/a", ""),
            ("//pubsub.googleapis.com/projects/../b", ""),
            ("//pubsub.googleapis.com/projects/a?b", ""),
            ("a", ""),
            ("", ""),
        ] {
            let found = Resource::parse(name).map(|it| format!("{} {}", it.service, it.path));
            assert_eq!(found.unwrap_or_default(), expected, "{name}");
        }
    }
}
