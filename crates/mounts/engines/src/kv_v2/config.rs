//! Settings of a KV v2 mount.

use super::record::{Deletion, MAX_VERSIONS_DEFAULT, SecretRecord};
use super::response;
use crate::support::input;
use holdfast_contract::storage::Singleton;
use holdfast_contract::{Call, Context, Import, Refusal, Reply, Stored, described};
use holdfast_types::parse_duration;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::time::Duration;

/// Settings that apply to every secret of a mount.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct MountConfig {
    /// 0 = the default.
    max_versions: u32,
    cas_required: bool,
    delete_after: DeleteAfter,
    metadata_cas_required: bool,
}

/// The mount's setting `delete_version_after`.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum DeleteAfter {
    /// The setting of each secret applies.
    Unset,
    /// Versions are deleted after this time in nanoseconds, or earlier if the secret's setting is shorter.
    Nanos(u64),
    /// Versions are never deleted automatically. Settings of secrets are ignored.
    Disabled,
}

impl Stored for MountConfig {
    const VERSION: u8 = 1;
}

const CONFIG: Singleton<MountConfig> = Singleton::new("config");

pub(super) const IMPORT: Import = Import {
    name: "config",
    state: |ctx, _| Ok(CONFIG.load(ctx)?.map(|config| config.shown())),
    put: |ctx, _, data| {
        let given: Described = described(data)?;
        let config = MountConfig {
            max_versions: given.max_versions,
            cas_required: given.cas_required,
            delete_after: match u64::try_from(given.delete_version_after_ns) {
                Ok(0) => DeleteAfter::Unset,
                Ok(nanos) => DeleteAfter::Nanos(nanos),
                Err(_) => DeleteAfter::Disabled,
            },
            metadata_cas_required: given.metadata_cas_required,
        };
        CONFIG.store(ctx, &config)
    },
    remove: |ctx, _| CONFIG.delete(ctx),
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Described {
    max_versions: u32,
    cas_required: bool,
    /// Negative if versions are never deleted automatically.
    delete_version_after_ns: i64,
    metadata_cas_required: bool,
}

impl MountConfig {
    const INITIAL: Self = Self {
        max_versions: 0,
        cas_required: false,
        delete_after: DeleteAfter::Unset,
        metadata_cas_required: false,
    };

    pub fn load(ctx: &mut Context<'_>) -> Result<Self, Refusal> {
        Ok(CONFIG.load(ctx)?.map_or(Self::INITIAL, |config| *config))
    }

    fn shown(&self) -> Json {
        let delete_after = match self.delete_after {
            DeleteAfter::Unset => response::duration(0),
            DeleteAfter::Nanos(nanos) => response::duration(nanos),
            DeleteAfter::Disabled => "-1s".to_owned(),
        };
        json!({
            "cas_required": self.cas_required,
            "delete_version_after": delete_after,
            "max_versions": self.max_versions,
            "metadata_cas_required": self.metadata_cas_required,
        })
    }

    /// Whether the mount requires check-and-set for writes.
    pub(super) const fn cas_required(&self) -> bool {
        self.cas_required
    }

    /// Whether the mount requires check-and-set for metadata changes.
    pub(super) const fn metadata_cas_required(&self) -> bool {
        self.metadata_cas_required
    }

    /// The number of versions to keep of a secret: the greater one of the mount's and the secret's setting, as in
    /// Vault.
    pub fn keep(&self, secret: &SecretRecord) -> u32 {
        match self.max_versions.max(secret.max_versions) {
            0 => MAX_VERSIONS_DEFAULT,
            keep => keep,
        }
    }

    /// When a version that is created at `created_ms` will be deleted.
    pub fn deletion(&self, secret: &SecretRecord, created_ms: u64) -> Deletion {
        let own = secret.delete_after_ns;
        let nanos = match self.delete_after {
            DeleteAfter::Disabled => 0,
            DeleteAfter::Unset => own,
            DeleteAfter::Nanos(mount) if own == 0 => mount,
            DeleteAfter::Nanos(mount) => mount.min(own),
        };
        match nanos {
            0 => Deletion::Never,
            nanos => Deletion::At(created_ms.saturating_add(nanos.div_ceil(1_000_000))),
        }
    }

    /// Whether the mount deletes versions earlier than a secret's setting says.
    pub(super) const fn deletes_before(&self, nanos: u64) -> bool {
        matches!(self.delete_after, DeleteAfter::Nanos(mount) if nanos > mount)
    }
}

/// The field `max_versions`, validated.
pub(super) fn requested_max_versions(call: &Call) -> Result<Option<u32>, Refusal> {
    let Some(requested) = call.fields.integer("max_versions") else {
        return Ok(None);
    };
    let valid = u32::try_from(requested).map(Some);
    valid.map_err(|_| {
        let text = format!(
            "must be 0 to {}; unlike Vault, Holdfast does not convert a negative number",
            u32::MAX
        );
        Refusal::field("max_versions", &text)
    })
}

/// Converts a duration to nanoseconds. The parser limits durations to 100 years, so the number does not overflow.
pub(super) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

fn requested_delete_after(call: &Call) -> Result<Option<DeleteAfter>, Refusal> {
    let given = call.fields.text("delete_version_after");
    let Some(text) = given.map(|text| if text.is_empty() { "0" } else { text }) else {
        return Ok(None);
    };
    let (negative, size) = text.trim().strip_prefix('-').map_or((false, text), |rest| (true, rest));
    let duration = parse_duration(size)
        .map_err(|why| Refusal::field("delete_version_after", &why.to_string()))?;
    Ok(Some(match nanos(duration) {
        0 => DeleteAfter::Unset,
        _ if negative => DeleteAfter::Disabled,
        nanos => DeleteAfter::Nanos(nanos),
    }))
}

pub(super) fn read(ctx: &mut Context<'_>, _call: &Call) -> Result<Reply, Refusal> {
    Ok(Reply::json(MountConfig::load(ctx)?.shown()))
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut config = MountConfig::load(ctx)?;
    if let Some(requested) = requested_max_versions(call)? {
        config.max_versions = requested;
    }
    if let Some(requested) = requested_delete_after(call)? {
        config.delete_after = requested;
    }
    input::flag(&call.fields, "cas_required", &mut config.cas_required);
    if let Some(requested) = call.fields.boolean("metadata_cas_required") {
        config.metadata_cas_required = requested;
    }
    CONFIG.store(ctx, &config)?;
    Ok(Reply::none())
}
