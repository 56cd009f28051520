//! The versions and settings that a server has of a secret.

use crate::failure::Failure;
use holdfast_client::Kv2;
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeMap;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Maximum number of versions per imported secret.
pub(super) const VERSIONS_MAX: usize = 1024;
/// Settings of a secret that are copied.
const SETTINGS: [&str; 4] =
    ["cas_required", "custom_metadata", "delete_version_after", "max_versions"];

pub(super) type Values = Map<String, Json>;

#[derive(Clone)]
pub(super) enum Version {
    Live {
        values: Values,
        /// When `delete_version_after` deletes it.
        expires_at: Option<OffsetDateTime>,
    },
    /// It can be undeleted, but not read.
    Deleted,
    Destroyed,
}

impl Version {
    pub(super) const fn values(&self) -> Option<&Values> {
        match self {
            Self::Live { values, .. } => Some(values),
            Self::Deleted | Self::Destroyed => None,
        }
    }
}

/// No `Debug`: it contains values.
#[derive(Clone, Default)]
pub(super) struct History {
    /// A secret can exist without a version.
    pub(super) exists: bool,
    /// The last versions, by number.
    pub(super) versions: BTreeMap<u64, Version>,
    /// How many older versions were not read.
    pub(super) unread: usize,
    /// Settings that do not have their default.
    pub(super) settings: Values,
    /// Whether OpenBao's `metadata_cas_required` is set.
    pub(super) needs_metadata_cas: bool,
}

pub(super) fn is_default(setting: &Json) -> bool {
    [json!(null), json!(false), json!(0), json!({}), json!("0s")].contains(setting)
}

/// The settings in the metadata of a secret, or in the configuration of a mount.
pub(super) fn settings(metadata: &Values) -> Values {
    let setting = |name: &str| {
        let value = metadata.get(name).filter(|value| !is_default(value))?;
        Some((name.to_owned(), value.clone()))
    };
    SETTINGS.into_iter().filter_map(setting).collect()
}

impl History {
    /// A secret of a system without versions.
    pub(super) fn of(values: Option<Values>) -> Self {
        let version = |values| Version::Live { values, expires_at: None };
        Self {
            exists: values.is_some(),
            versions: values.map(|values| (1, version(values))).into_iter().collect(),
            ..Self::default()
        }
    }

    /// Reads a secret of KV version 2 from its latest version backwards, until it has `count` values.
    pub(super) async fn read(kv: &Kv2<'_>, path: &str, mut count: usize) -> Result<Self, Failure> {
        let Some(metadata) = kv.metadata(path).await? else {
            return Ok(Self::default());
        };
        let listed = metadata.get("versions").and_then(Json::as_object);
        let listed: BTreeMap<u64, &Json> = listed
            .into_iter()
            .flatten()
            .filter_map(|(number, listed)| Some((number.parse().ok()?, listed)))
            .collect();
        let mut versions = BTreeMap::new();
        for (&number, listed) in listed.iter().rev().take(VERSIONS_MAX) {
            let version = if listed["destroyed"] == true {
                Version::Destroyed
            } else {
                let found = kv.get(path, Some(number)).await?;
                let time = listed["deletion_time"].as_str().unwrap_or_default();
                let expires_at = OffsetDateTime::parse(time, &Rfc3339).ok();
                let values = found.and_then(|found| found.data);
                values.map_or(Version::Deleted, |values| Version::Live { values, expires_at })
            };
            count = count.saturating_sub(version.values().into_iter().count());
            versions.insert(number, version);
            if count == 0 {
                break;
            }
        }
        Ok(Self {
            exists: true,
            unread: listed.len() - versions.len(),
            versions,
            settings: settings(&metadata),
            needs_metadata_cas: metadata.get("metadata_cas_required") == Some(&Json::Bool(true)),
        })
    }

    /// The number of the latest version; 0 if there is none.
    pub(super) fn current(&self) -> u64 {
        self.versions.keys().next_back().copied().unwrap_or(0)
    }

    /// Whether the latest version is deleted or destroyed.
    pub(super) fn is_deleted(&self) -> bool {
        let latest = self.versions.values().next_back();
        latest.is_some_and(|latest| latest.values().is_none())
    }

    /// The values, oldest first. None if the secret is deleted: an older value must not become the latest.
    pub(super) fn values(&self) -> Vec<&Values> {
        if self.is_deleted() {
            return Vec::new();
        }
        self.versions.values().filter_map(Version::values).collect()
    }
}
