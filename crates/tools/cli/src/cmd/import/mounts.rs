//! The settings of a KV mount, which apply to all its secrets.
//!
//! They become the settings of the target's mount if that is new and takes the source's place.
//! Other secrets must not be affected, so otherwise they become settings of each copied secret.

use super::Secret;
use super::history::{VERSIONS_MAX, Values, settings};
use crate::cmd::kv::Location;
use crate::failure::Failure;
use crate::output::print_stderr;
use crate::session::Session;
use holdfast_client::{CallError, Client, Request};
use holdfast_types::parse_duration;
use serde_json::Value as Json;
use std::time::Duration;

/// Versions that are kept if neither the mount nor the secret has a setting.
const VERSIONS_DEFAULT: u64 = 10;

/// The settings of both mounts that do not have their default.
#[derive(Default)]
pub(super) struct Mounts {
    source: Values,
    target: Values,
}

pub(super) fn max_versions(settings: &Values) -> u64 {
    settings.get("max_versions").and_then(Json::as_u64).unwrap_or(0)
}

/// `None` if it is not set, or is negative, which turns deletion off.
fn delete_after(settings: &Values) -> Option<Duration> {
    parse_duration(settings.get("delete_version_after")?.as_str()?).ok()
}

/// `None` if the token cannot read them.
pub(super) async fn read(client: &Client, mount: &str) -> Result<Option<Values>, CallError> {
    match client.read(&format!("{mount}/config")).await {
        Err(error) if error.status() == Some(403) => Ok(None),
        found => {
            let config = found?.and_then(|found| found.data).unwrap_or_default();
            Ok(Some(settings(&config)))
        }
    }
}

impl Mounts {
    /// Copies the source's settings to the target's mount, if that is possible. `is_whole` says
    /// whether the whole mount of the source is imported.
    pub(super) async fn prepare(
        session: &Session,
        source: Values,
        is_whole: bool,
        to: &Location,
        dry_run: bool,
    ) -> Result<Self, Failure> {
        let mut target = None;
        if to.is_versioned() {
            target = read(&session.client, to.mount()).await?;
        }
        let fits = !source.is_empty() && max_versions(&source) <= VERSIONS_MAX as u64;
        let takes_place =
            is_whole && to.path().is_empty() && target.as_ref().is_some_and(Values::is_empty);
        let kv = session.client.kv2(to.mount());
        if fits && takes_place && kv.list("").await.is_ok_and(|names| names.is_empty()) {
            let path = format!("{}/config", to.mount());
            let request = Request::post(&path, Json::Object(source.clone()));
            if dry_run || is_allowed(session.client.call(request).await)? {
                let shown = Json::Object(source.clone());
                print_stderr(&format!("{path} gets the settings of the source: {shown}"));
                target = Some(source.clone());
            }
        }
        Ok(Self { source, target: target.unwrap_or_default() })
    }

    /// How many versions the target keeps of a secret with these settings.
    pub(super) fn kept(&self, settings: &Values) -> u64 {
        match max_versions(&self.target).max(max_versions(settings)) {
            0 => VERSIONS_DEFAULT,
            kept => kept,
        }
    }

    pub(super) fn source_deletes_versions(&self) -> bool {
        delete_after(&self.source).is_some()
    }

    /// Gives a secret the settings of its mount that the target's mount lacks.
    pub(super) fn inherit(&self, secret: &mut Secret) {
        let own = &mut secret.history.settings;
        for (name, value) in &self.source {
            let is_needed = match name.as_str() {
                _ if self.target.get(name) == Some(value) => false,
                // The greater number applies, and the shorter time.
                "max_versions" => {
                    max_versions(&self.source) > max_versions(own).max(max_versions(&self.target))
                }
                "delete_version_after" => match delete_after(&self.source) {
                    Some(time) => delete_after(own).is_none_or(|own| time < own),
                    None => {
                        own.shift_remove(name);
                        false
                    }
                },
                _ => true,
            };
            if is_needed {
                own.insert(name.clone(), value.clone());
            }
        }
        let wanted = max_versions(own);
        if wanted > VERSIONS_MAX as u64 {
            own.insert("max_versions".to_owned(), VERSIONS_MAX.into());
            let text = format!(
                "max_versions is {wanted}, but an import sets at most {VERSIONS_MAX}; raise it with `holdfast kv metadata put`"
            );
            secret.left_out.push(text);
        }
    }
}

fn is_allowed<T>(answer: Result<T, CallError>) -> Result<bool, CallError> {
    match answer {
        Err(error) if error.status() == Some(403) => Ok(false),
        answer => answer.map(|_| true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn secret_inherits_only_what_the_target_lacks() {
        let values = |json: Json| json.as_object().unwrap().clone();
        let source =
            json!({ "max_versions": 25, "cas_required": true, "delete_version_after": "1h0m0s" });
        let stricter =
            json!({ "max_versions": 30, "cas_required": true, "delete_version_after": "5s" });
        for (target, own, expected) in [
            (json!({}), json!({ "max_versions": 3 }), source.clone()),
            (source.clone(), json!({ "max_versions": 3 }), json!({ "max_versions": 3 })),
            (json!({}), stricter.clone(), stricter),
        ] {
            let mounts = Mounts { source: values(source.clone()), target: values(target) };
            let mut secret = Secret::default();
            secret.history.settings = values(own);
            mounts.inherit(&mut secret);
            assert_eq!(secret.history.settings, values(expected));
        }
    }
}
