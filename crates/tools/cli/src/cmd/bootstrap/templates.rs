//! The files of a new bootstrap folder.

use crate::cmd::apply::block;
use crate::cmd::operator::snapshot::schedule;
use crate::failure::Failure;
use holdfast_bootstrap::{BackupLocation, INVITATIONS, ListedNode, SETUP};
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use toml::Value;
use url::Url;

/// A path in the folder, and its text.
pub(super) type FolderFile = (String, String);

const ADMIN_POLICY: &str = r#"path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "scan", "subscribe", "sudo"] }
# The policy `default` has a rule for this path, which would override "*".
path "sys/leases/lookup" { capabilities = ["update", "list", "sudo"] }
"#;

/// Git gets only what is known to be public, because operators put the keys of seals and of machines here too.
pub(super) const GITIGNORE: &str =
    "/*\n!/.gitignore\n!/bootstrap.toml\n!/ca.pem\n!/setup/\n!/invitations/\n";

const EXAMPLES: &str = r#"
# Each node copies the other sections into its holdfast.toml. Paths are relative to this folder.
#
# [holders]                          # call the key holders when nodes are sealed
# webhook_url_file = "/etc/holdfast/webhook-url"
#
# [[seal]]                           # unseal automatically
# name = "kms"
# type = "awskms"
# kms_key_id = "alias/holdfast"
"#;

pub(super) struct NewBootstrapFile<'a> {
    pub(super) name: &'a str,
    pub(super) threshold: u8,
    pub(super) holders: Vec<String>,
    pub(super) nodes: &'a [ListedNode],
    pub(super) backup: Option<&'a BackupLocation>,
    pub(super) tls_names: &'a [String],
}

impl NewBootstrapFile<'_> {
    /// The key, the expiry and the purpose are still empty.
    pub(super) fn text(&self) -> String {
        let mut text = format!(
            "# This file has no secret. See docs/reference/bootstrap.md.\n[bootstrap]\nname = {}\npublic_key = \"\"\nexpires = \"\"\nrestore = false\n",
            Value::from(self.name)
        );
        if !self.holders.is_empty() {
            let lines: String =
                self.holders.iter().map(|line| format!("  {},\n", Value::from(&**line))).collect();
            let _infallible =
                write!(text, "threshold = {}\nholders = [\n{lines}]\n", self.threshold);
        }
        text += "# The environment variables that the setup may refer to.\nsetup_variables = []\n";
        let mut section = |head: &str, keys: &[(&str, Value)]| {
            let _infallible = writeln!(text, "\n{head}");
            let is_set =
                |value: &Value| value.as_str() != Some("") && value.as_bool() != Some(false);
            for (key, value) in keys.iter().filter(|(_, value)| is_set(value)) {
                let _infallible = writeln!(text, "{key} = {value}");
            }
        };
        for ListedNode { address, region, zone, standby } in self.nodes {
            let keys = [
                ("address", address.to_string().into()),
                ("region", region.as_str().into()),
                ("zone", zone.as_str().into()),
                ("standby", (*standby).into()),
            ];
            section("[[bootstrap.node]]", &keys);
        }
        if let Some(BackupLocation { url, endpoint, region, .. }) = self.backup {
            let keys = [("url", url), ("endpoint", endpoint), ("region", region)];
            section("[bootstrap.backup]", &keys.map(|(key, text)| (key, text.as_str().into())));
        }
        let endpoint = self.backup.and_then(|backup| Url::parse(&backup.endpoint).ok());
        if let Some(host) = endpoint.as_ref().and_then(Url::host_str) {
            section("[outbound]", &[("cloud_identity_hosts", vec![host].into())]);
        }
        if self.nodes.iter().map(|node| &node.region).collect::<BTreeSet<_>>().len() > 1 {
            section("[cluster]", &[("timing", "wan".into())]);
        }
        if !self.tls_names.is_empty() {
            section("[peer]", &[("tls_names", self.tls_names.to_vec().into())]);
        }
        text + EXAMPLES
    }
}

fn file(name: &str, kind: &str, label: &str, fields: Json) -> FolderFile {
    let Json::Object(fields) = fields else { unreachable!("all callers pass objects") };
    (format!("{name}.hcl"), block(kind, label, &fields))
}

/// The setup of every new cluster.
pub(super) fn setup(backup: Option<&BackupLocation>) -> Result<Vec<FolderFile>, Failure> {
    let audit = json!({ "options": { "file_path": "audit.log" } });
    let mut files = vec![
        file(&format!("{SETUP}/audit"), "audit", "file", audit),
        file(&format!("{SETUP}/secrets"), "secrets", "secret", json!({ "type": "kv-v2" })),
        (format!("{SETUP}/policies/admin.hcl"), ADMIN_POLICY.to_owned()),
    ];
    if let Some(BackupLocation { url, endpoint, region, .. }) = backup {
        let mut fields = schedule::target(url)?;
        let endpoint_field = match fields["storage_type"].as_str() {
            Some("azure-blob") => "azure_endpoint",
            Some("google-gcs") => "google_endpoint",
            _ => "aws_s3_endpoint",
        };
        for (name, text) in [(endpoint_field, endpoint), ("aws_s3_region", region)] {
            if !text.is_empty() {
                fields[name] = text.as_str().into();
            }
        }
        (fields["continuous"], fields["interval"]) = (true.into(), "6h".into());
        fields["retain"] = 28.into();
        let path = format!("{}/continuous", schedule::CONFIG);
        files.push(file(&format!("{SETUP}/backup"), "path", &path, fields));
    }
    Ok(files)
}

pub(super) fn userpass() -> FolderFile {
    (format!("{SETUP}/userpass.hcl"), block("auth", "userpass", &Map::new()))
}

pub(super) fn admin_entity(name: &str) -> FolderFile {
    let fields = json!({ "policies": ["admin"], "aliases": { "userpass": name } });
    file(&format!("{SETUP}/admins/{name}"), "path", &format!("identity/entity/name/{name}"), fields)
}

pub(super) fn invitation(name: &str, hash: &str) -> [FolderFile; 2] {
    let hash_file = format!("{name}.hash");
    let fields = json!({ "password_hash": { "file": hash_file }, "invitation_ttl": "168h" });
    let user = format!("auth/userpass/users/{name}");
    [
        file(&format!("{INVITATIONS}/{name}"), "path", &user, fields),
        (format!("{INVITATIONS}/{hash_file}"), hash.to_owned()),
    ]
}
