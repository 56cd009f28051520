//! Undoes what an earlier attempt at the setup of a bootstrap folder has written, if the files no longer say it.
//!
//! `apply` leaves removed objects and fields as they are. In a setup, that would keep a role that an operator has deleted to
//! correct a mistake. No client has been served yet, so deleting a whole mount loses nothing.

use super::files::{ALIASES, Object};
use super::schema::{Schema, in_table};
use crate::failure::Failure;
use crate::session::Session;
use holdfast_client::Request;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest as _, Sha256};

/// The objects that attempts have written or were about to write, oldest first.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct SetupJournal(Vec<JournalEntry>);

#[derive(PartialEq, Serialize, Deserialize)]
struct JournalEntry {
    path: String,
    /// The object whose deletion removes this one: its mount, the entity or group of an alias, or itself.
    container: String,
    fields: Vec<String>,
    digest: String,
}

fn digest(object: &Object) -> String {
    hex::encode(Sha256::digest(json!(object.fields).to_string()))
}

fn container(object: &Object, schema: &Schema, all: &[Object]) -> String {
    let path = &object.path;
    let owner = object.fields.get("canonical_id").and_then(|id| id["path"].as_str());
    if let Some(owner) = owner.filter(|_| ALIASES.iter().any(|(kind, _)| path.starts_with(kind))) {
        return owner.trim_end_matches("#id").to_owned();
    }
    let mount = schema.mount(path, all).map(|(mount, _)| mount);
    match mount.filter(|it| !["sys", "identity", "auth/token"].contains(it)) {
        Some(mount) if in_table(path).is_none() && mount.starts_with("auth/") => {
            format!("sys/{mount}")
        }
        Some(mount) if in_table(path).is_none() => format!("sys/mounts/{mount}"),
        _ => path.clone(),
    }
}

impl SetupJournal {
    pub(super) fn parse(text: &str) -> Result<Self, Failure> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        serde_json::from_str(text).map_err(|why| Failure::caused_by("invalid setup journal", &why))
    }

    pub(super) fn text(&self) -> String {
        json!(self).to_string()
    }

    /// `objects` are as the files have them, before any conversion.
    pub(super) fn add(&mut self, objects: &[Object], schema: &Schema) {
        for object in objects {
            let entry = JournalEntry {
                path: object.path.clone(),
                container: container(object, schema, objects),
                fields: object.fields.keys().cloned().collect(),
                digest: digest(object),
            };
            if !self.0.contains(&entry) {
                self.0.push(entry);
            }
        }
    }

    /// Deletes the objects that have changed or are gone. Applying the files then creates those that they declare.
    pub(super) async fn undo_changed(
        &mut self,
        session: &Session,
        declared: &[Object],
    ) -> Result<(), Failure> {
        for at in (0..self.0.len()).rev() {
            let JournalEntry { path, container, fields, digest: written } = &self.0[at];
            let current = declared.iter().find(|object| object.path == *path);
            if current.is_some_and(|object| digest(object) == *written) {
                continue;
            }
            let is_overwritten =
                current.is_some_and(|it| fields.iter().all(|name| it.fields.contains_key(name)));
            match session.client.call(Request::delete(container)).await {
                Ok(_) => {}
                Err(why) if why.status() == Some(404) => {}
                // Some settings cannot be deleted.
                Err(why) if matches!(why.status(), Some(400 | 405)) => {
                    if !is_overwritten && session.client.read(path).await?.is_some() {
                        return Err(Failure::local(format!(
                            "an earlier attempt has written {path}, which cannot be deleted ({why}); declare it with the fields {}",
                            fields.join(", ")
                        )));
                    }
                }
                Err(why) => return Err(why.into()),
            }
            self.0.remove(at);
        }
        Ok(())
    }
}
