//! Writes the present configuration of a server as files for `holdfast apply`. Secrets are left out.

use super::compare::flattened;
use super::files::{Object, POLICIES};
use super::hcl;
use super::references::is_literal_secret;
use super::schema::{Schema, TABLES, in_table};
use crate::failure::{Failure, cannot};
use crate::output::print_stderr;
use crate::session::Session;
use holdfast_agent::{OutputFile, WriteMode};
use holdfast_client::CallError;
use serde_json::{Map, Value as Json, json};
use std::path::Path;

/// Engines with data and no configuration, and what is always there.
const NOT_EXPORTED: [&str; 7] =
    ["cubbyhole", "identity", "kv", "ns_token", "system", "token", "totp"];
/// Lists below `sys` and `identity` that are configuration.
const LISTS: [&str; 4] = [
    "identity/group/name",
    "sys/policies/password",
    "sys/quotas/lease-count",
    "sys/quotas/rate-limit",
];

struct Export<'a> {
    session: &'a Session,
    schema: Schema,
    dir: &'a Path,
    objects: usize,
}

pub(super) async fn export(session: &Session, dir: &Path) -> Result<(), Failure> {
    let name = dir.display();

    let is_used = std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some());
    if is_used {
        return Err(Failure::local(format!("{name} is not empty: choose a new directory")));
    }
    std::fs::create_dir_all(dir.join(POLICIES)).map_err(cannot("create", dir))?;
    // Makes the schema read the table of audit devices.
    let audit = Object { path: "sys/audit/x".to_owned(), ..Object::default() };
    let schema = Schema::read(session, &[audit]).await?;
    let mut export = Export { session, schema, dir, objects: 0 };
    export.policies().await?;
    for table in TABLES {
        for (name, entry) in export.schema.table(table).clone() {
            export.mount(table, name.trim_end_matches('/'), entry).await?;
        }
    }
    let mut text = String::new();
    for list in LISTS {
        text += &export.list(list).await?;
    }
    export.write("system", &text)?;
    let done = format!(
        "Exported to {name}: {} objects. Compare with `holdfast diff {name}{}`.",
        export.objects,
        session.namespace_flag()
    );
    session.out.done(&done)
}

impl Export<'_> {
    fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        if text.is_empty() {
            return Ok(());
        }
        let name = name.replace(holdfast_os::NOT_IN_FILE_NAMES, "-");
        let mut file = self.dir.join(format!("{name}.hcl"));
        // The mounts `a/b` and `a-b` would have the same file.
        let mut number = 2;
        while file.exists() {
            file = self.dir.join(format!("{name}-{number}.hcl"));
            number += 1;
        }
        OutputFile::save(&file, WriteMode::Public, text.trim_start())
            .map_err(cannot("write", &file))
    }

    async fn policies(&mut self) -> Result<(), Failure> {
        for name in self.session.client.sys().policies().await? {
            let text = self.session.client.sys().policy(&name).await?;
            if let Some(text) = text.filter(|_| name != "root") {
                self.objects += 1;
                self.write_policy(&name, &text)?;
            }
        }
        Ok(())
    }

    fn write_policy(&self, name: &str, text: &str) -> Result<(), Failure> {
        if name.contains(holdfast_os::NOT_IN_FILE_NAMES) {
            print_stderr(&format!(
                "not exported, because its name is not a valid file name: policy {name}"
            ));
            return Ok(());
        }
        let file = self.dir.join(POLICIES).join(format!("{name}.hcl"));
        OutputFile::save(&file, WriteMode::Public, format!("{}\n", text.trim_end()))
            .map_err(cannot("write", &file))
    }

    /// A mount with everything in it that can be listed or is called `config`, or an audit device.
    async fn mount(&mut self, table: &str, name: &str, entry: Json) -> Result<(), Failure> {
        let kind = entry["type"].as_str().unwrap_or_default().to_owned();
        if NOT_EXPORTED.contains(&kind.as_str()) && kind != "kv" {
            return Ok(());
        }
        let block = match table {
            "sys/mounts" => "secrets",
            "sys/auth" => "auth",
            _ => "audit",
        };
        let entry = entry.as_object().cloned().unwrap_or_default();
        let mut fields = self.writable(&format!("{table}/{name}"), flattened(entry))?;
        fields
            .retain(|field, value| !is_default(field, value) && (field != "type" || kind != name));
        self.objects += 1;
        let mut text = hcl::block(block, name, &fields);
        if table != "sys/audit" && !NOT_EXPORTED.contains(&kind.as_str()) {
            let mount = if table == "sys/auth" { format!("auth/{name}") } else { name.to_owned() };
            for (path, is_list) in self.schema.configuration(&mount) {
                text += &if is_list { self.list(&path).await? } else { self.object(&path).await? };
            }
        }
        self.write(&format!("{block}-{name}"), &text)
    }

    async fn list(&mut self, list: &str) -> Result<String, Failure> {
        let mut text = String::new();
        let keys = match self.session.client.list(list).await {
            Err(CallError::Refused(refusal)) if refusal.status == 405 => Vec::new(),
            keys => keys?,
        };
        for key in keys {
            let path = format!("{list}/{key}");
            if key.ends_with('/') {
                print_stderr(&format!("not exported, because it is a folder: {path}"));
            } else {
                text += &self.object(&path).await?;
            }
        }
        Ok(text)
    }

    /// The block of an object; empty if there is none.
    async fn object(&mut self, path: &str) -> Result<String, Failure> {
        let found = match self.session.client.read(path).await {
            Err(CallError::Refused(refusal)) if matches!(refusal.status, 400 | 404 | 405) => None,
            found => found?,
        };
        let Some(data) = found.and_then(|secret| secret.data) else {
            return Ok(String::new());
        };
        let fields = self.writable(path, flattened(data))?;
        self.objects += 1;
        Ok(format!("\n{}", hcl::block("path", path, &fields)))
    }

    /// The fields that can be written and contain no secret.
    fn writable(&self, path: &str, found: Map<String, Json>) -> Result<Map<String, Json>, Failure> {
        let object = Object { path: path.to_owned(), place: path.to_owned(), ..Object::default() };
        let schema = self.schema.fields(&object, &[])?;
        let is_empty =
            |value: &Json| [json!(null), json!(""), json!([]), json!({}), json!(0)].contains(value);
        let is_hidden =
            |name: &str, value: &Json| schema.is_secret(path, name) && is_literal_secret(value);
        let is_settable = |name: &str| {
            let field = schema.schema(name);
            field.is_some_and(|field| field["x-holdfast-support"] != "refused")
        };
        let mut fields = Map::new();
        for (name, value) in found {
            // Identifiers of entities and groups differ from cluster to cluster.
            let is_id = name == "id" || name.ends_with("_ids");
            let is_kept = is_settable(&name) && !is_empty(&value) && !is_id;
            if is_kept && !is_hidden(&name, &value) {
                fields.insert(name, value);
            }
        }
        let secrets = schema.0.into_iter().flatten().map(|(name, _)| name.as_str());
        let missing = |name: &&str| {
            is_settable(name) && schema.is_secret(path, name) && !fields.contains_key(*name)
        };
        let missing: Vec<&str> = secrets.filter(missing).collect();
        if !missing.is_empty() && in_table(path).is_none() {
            let missing = missing.join(", ");
            print_stderr(&format!(
                "not exported, because it is sensitive; add a secret reference if it is set: {path} {missing}"
            ));
        }
        Ok(fields)
    }
}

/// Whether a setting of a mount is the one that new mounts have.
fn is_default(name: &str, value: &Json) -> bool {
    match name {
        "token_type" => value == "default-service",
        "user_lockout_config" => {
            let default = json!({ "lockout_threshold": 5, "lockout_duration": 900,
                "lockout_counter_reset_duration": 900, "lockout_disable": false });
            *value == default
        }
        _ => *value == Json::Bool(false),
    }
}
