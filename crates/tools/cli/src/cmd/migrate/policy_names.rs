//! Finds the policies that the snapshot's records name, but that would mean something else in Holdfast.

use super::Migrate;
use super::fallback::stand_in;
use super::report::Report;
use super::send::{Id, Line, retried};
use crate::failure::Failure;
use crate::output::one_line;
use crate::response::data_of;
use crate::session::Session;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_client::Request;
use holdfast_contract::normal_name;
use holdfast_migrate::{Item, Remark};
use holdfast_types::CanonPath;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};

/// The fields that name policies. `value` is that of GitHub's maps.
const FIELDS: [&str; 5] =
    ["policies", "token_policies", "allowed_policies", "allowed_policies_glob", "value"];
const CREATE: &str = "auth/token/create/";
const BUILT_IN: [&str; 4] = ["", "default", "root", "response-wrapping"];

/// The policies of one namespace.
#[derive(Default)]
pub(super) struct PolicyNames {
    defined: BTreeSet<String>,
    /// Names and globs, each with the first record that has it.
    named: BTreeMap<String, String>,
    /// The records of auth plugins that are not JSON, in lower case, each with its place. They can name any text in them.
    opaque: Vec<(String, String)>,
    /// The first mount of an auth plugin. A plugin can also grant names that are in none of its records.
    auth_plugin: Option<String>,
    /// The paths of rules that can match more in Holdfast.
    rules: BTreeSet<String>,
}

impl PolicyNames {
    pub(super) fn add(&mut self, id: &Id, item: &Item) {
        if id.import == "policy" {
            self.defined.insert(id.key.clone());
            let texts = item.data["text"].as_str().unwrap_or_default().split('"');
            let rules = texts.filter(|text| !text.is_ascii() || text.starts_with(CREATE));
            self.rules.extend(rules.map(|rule| rule.replace('+', "*")));
        } else if id.import == "mount"
            && id.key.starts_with("auth/")
            && item.data.get("backend_uuid").is_some()
        {
            self.auth_plugin = self.auth_plugin.take().or(id.described_mount());
        } else if id.mount.starts_with("auth/") && id.import == "plugin value" {
            let value = STANDARD.decode(item.data["base64"].as_str().unwrap_or_default());
            let (value, record) = (value.unwrap_or_default(), id.remark(item.label, "").what);
            match serde_json::from_slice(&value) {
                Ok(value) => self.add_of_plugin(&value, &record),
                Err(_) => {
                    self.opaque.push((String::from_utf8_lossy(&value).to_lowercase(), record))
                }
            }
        } else if id.mount.starts_with("auth/") || id.mount == "identity/" {
            let fields = item.data.get("fields").unwrap_or(&item.data);
            for value in FIELDS.map(|name| &fields[name]) {
                self.add_names(value, || id.remark(item.label, "").what);
            }
        }
    }

    fn add_names(&mut self, value: &Json, record: impl Fn() -> String) {
        let listed = value.as_array().into_iter().flatten().filter_map(Json::as_str);
        for name in listed.chain(value.as_str().into_iter().flat_map(|text| text.split(','))) {
            self.named.entry(name.trim().to_lowercase()).or_insert_with(&record);
        }
    }

    /// Takes the members whose names end in `policies`, at any depth.
    fn add_of_plugin(&mut self, value: &Json, record: &str) {
        for (name, member) in value.as_object().into_iter().flatten() {
            if name.to_ascii_lowercase().ends_with("policies") {
                self.add_names(member, || record.to_owned());
            }
            self.add_of_plugin(member, record);
        }
        for element in value.as_array().into_iter().flatten() {
            self.add_of_plugin(element, record);
        }
    }

    /// Whether a rule would reach a record only because Holdfast normalizes names.
    pub(super) fn reaches_anew(&self, id: &Id) -> bool {
        let nfc = |text: &str| CanonPath::normalise(text).into_owned();
        let (path, normal): (_, fn(&str) -> String) = match id.key.strip_prefix("roles/") {
            Some(role) if id.mount == "auth/token/" => (format!("{CREATE}{role}"), normal_name),
            _ if id.key.is_ascii() => return false,
            _ if id.import == "secret" => (format!("{}data/{}", id.mount, id.key), nfc),
            _ => (format!("{}{}", id.mount, id.key), nfc),
        };
        let mut others = self.rules.iter().filter(|rule| !may_match(rule, &path));
        others.any(|rule| may_match(&normal(rule), &normal(&path)))
    }

    /// The names that grant nothing in Vault, each with a record that has it.
    pub(super) fn dangling(&self) -> impl Iterator<Item = (&String, &String)> {
        self.named.iter().filter(|(name, _)| {
            !self.defined.contains(*name)
                && !BUILT_IN.contains(&name.as_str())
                && !name.contains('*')
        })
    }

    /// Reports a conflict for each policy of Holdfast that a migrated record would get. Returns the lines that keep the
    /// others from batch tokens, which no snapshot shows. Fails if an auth plugin could grant one of the others.
    pub(super) async fn check(
        &self,
        session: &Session,
        namespace: &str,
        flags: &Migrate,
        report: &mut Report,
    ) -> Result<Vec<Line>, Failure> {
        let what = |name: &str| format!("{namespace}sys/{name} (policies)");
        for (name, record) in self.dangling() {
            let why = format!(
                "Vault has no such policy, but {record} names it, and would get one that you write under this name"
            );
            report.notes.push(Remark { what: what(name), why });
        }
        let request = |_| Request::get("sys/migration/policies").query("of", namespace);
        let own = data_of(&retried(session, request).await?);
        let (mut lines, mut unnamed) = (Vec::new(), Vec::new());
        for (name, is_yours) in own["policies"].as_object().into_iter().flatten() {
            let may_replace = flags.overwrite && is_yours == false;
            if flags.keep_policy.contains(name) || may_replace && self.defined.contains(name) {
                continue;
            }
            let found = self.named.iter().find(|(glob, _)| may_match(&normal_name(glob), name));
            let opaque = || self.opaque.iter().find(|(text, _)| text.contains(name));
            let record = found.map(|(_, record)| record).or_else(|| Some(&opaque()?.1));
            let record = record.map(String::as_str);
            if let Some(record) = record.or((name == "default").then_some("every token")) {
                let why = format!(
                    "{record} would get Holdfast's own policy of this name, so nothing moves; rename that policy, or grant it to them with --keep-policy {name}"
                );
                report.conflicts.push(Remark { what: what(name), why });
            } else {
                unnamed.push(name.as_str());
                lines.push(stand_in(
                    namespace,
                    ["auth/token/", "batch exclusion", name],
                    &json!({}),
                ));
            }
        }
        match &self.auth_plugin {
            // Not a conflict, which would suspend the clients that earlier runs have moved.
            Some(mount) if !unnamed.is_empty() && !flags.trust_auth_plugins => {
                Err(Failure::local(one_line(&format!(
                    "the plugin at {mount} could grant Holdfast's own policies ({}) by a name that it gets from another system, so nothing moves; \
                     make sure that no auth plugin uses these names, and pass --trust-auth-plugins",
                    unnamed.join(", ")
                ))))
            }
            _ => Ok(lines),
        }
    }
}

fn may_match(glob: &str, name: &str) -> bool {
    match (glob.split_once('*'), glob.rsplit_once('*')) {
        (Some((start, _)), Some((_, end))) => {
            name.starts_with(start)
                && name.ends_with(end)
                && glob.split('*').all(|part| name.contains(part))
        }
        _ => glob == name,
    }
}
