//! What Holdfast has apart from the migration: above all, the administrator who runs the command.

use super::compare::parse_time;
use super::rank::{Rank, entries};
use super::servers::{Data, Servers};
use crate::output::plain_text;
use crate::response::elements;
use holdfast_client::Request;
use holdfast_contract::pattern::matches;
use serde_json::Value as Json;

pub(super) struct Own {
    /// The command's tokens, which may be newer than the snapshot.
    pub(super) tokens: [Json; 2],
    /// Patterns of the paths that only Holdfast is expected to have.
    paths: Vec<String>,
    /// When the migration began, in seconds since the Unix epoch.
    start_s: Option<i64>,
    source_policies: Json,
    /// Holdfast's policies with their texts.
    policies: Json,
}

impl Own {
    pub(super) async fn read(servers: &Servers, mut paths: Vec<String>) -> Self {
        // What cannot be read excuses no difference.
        let ask =
            async |side, request| Json::from(servers.ask(side, Some(request)).await.ok().flatten());
        let get = async |side, path: &str| ask(side, Request::get(path)).await;
        let token = get(1, "auth/token/lookup-self").await;
        for name in ["policies", "identity_policies"] {
            let names = entries(name, &token[name]).into_iter();
            paths.extend(names.map(|name| format!("sys/policies/acl/{name}")));
        }
        if let Some(id) = token["entity_id"].as_str().filter(|id| !id.is_empty()) {
            let entity = format!("identity/entity/id/{id}");
            for alias in elements(&get(1, &entity).await["aliases"]) {
                let [id, mount, name] =
                    ["id", "mount_path", "name"].map(|at| plain_text(&alias[at]));
                paths.push(format!("identity/entity-alias/id/{id}"));
                paths.extend([format!("sys/{mount}"), format!("{mount}users/{name}")]);
            }
            paths.push(entity);
        }
        let start = parse_time(&plain_text(&get(1, "sys/migration").await["start_time"]));
        Self {
            tokens: [get(0, "auth/token/lookup-self").await, token],
            paths,
            start_s: start.map(time::OffsetDateTime::unix_timestamp),
            source_policies: ask(0, Request::list("sys/policies/acl")).await["keys"].take(),
            policies: ask(1, Request::list("sys/policies/detailed/acl")).await["key_info"].take(),
        }
    }

    pub(super) fn expects(&self, path: &str) -> bool {
        self.paths.iter().any(|pattern| matches(pattern, path))
    }

    /// Whether one of the source's policies has a rule for a mount by its name.
    pub(super) fn is_in_policies(&self, mount: &str) -> bool {
        let text =
            |name| plain_text(&self.policies[plain_text(name)]["policy"]).replace("\"/", "\"");
        let start = format!("\"{}", mount.trim_end_matches('/'));
        let names = self.source_policies.as_array();
        names.is_none_or(|all| all.iter().any(|name| text(name).contains(&start)))
    }

    /// Whether it is a login of an expected entity, or a root token that key holders made before the migration.
    pub(super) fn expects_token(&self, token: &Json) -> bool {
        match plain_text(&token["path"]).strip_prefix("auth/token/") {
            Some(route) => route == "root" && token["creation_time"].as_i64() <= self.start_s,
            None => {
                self.expects(&format!("identity/entity/id/{}", plain_text(&token["entity_id"])))
            }
        }
    }

    /// Whether a list of policies has lost one that restricts, or names an expected one that grants nothing in the source.
    /// Only the policies of the root namespace are known.
    pub(super) fn widens(&self, field: &str, both: [&Data; 2], is_root: bool) -> bool {
        if !field.ends_with("policies") || field.starts_with("disallowed") {
            return false;
        }
        let list = |data: &Data| entries(field, data.get(field).unwrap_or(&Json::Null));
        let [old, new] = both.map(list);
        let text = |name: &str| self.policies[name]["policy"].as_str().filter(|_| is_root);
        old.iter().any(|name| match new.contains(name) {
            false => text(name).is_none_or(|text| Rank::of_policy(text, "") == Rank::Wider),
            true => {
                text(name).is_some()
                    && self.expects(&format!("sys/policies/acl/{name}"))
                    && self
                        .source_policies
                        .as_array()
                        .is_some_and(|all| all.iter().all(|known| known != name))
            }
        })
    }
}
