//! Offboards a person. It uses the incident plan for an entity, without automatic rotation.
//!
//! The plan is stored first, because the person's rights are unknown afterwards. The userpass names are
//! freed last, so that an interrupted run still finds the person by them.

use crate::api::{ApiCall, TeamApi, elements, read, text, typed, visible_mounts, write};
use crate::invitation::create_entity;
use crate::leak_plan::{LeakPlan, OPEN_INCIDENTS, REACH, revoke_tokens};
use crate::people::{Among, alias_owner, find_entity, login_name};
use holdfast_wire::{LeakedTokens, OpenIncident};
use serde::Serialize;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// Maximum number of pages of 1,000 audit records in which an offboarding looks for the person's reads.
const AUDIT_PAGES_MAX: usize = 20;

/// The person to offboard.
pub struct Offboarding {
    entity: Json,
    mounts: Json,
    gaps: Vec<String>,
}

#[derive(Serialize)]
pub struct Offboarded {
    pub name: String,
    pub entity_id: String,
    /// The numbers of what this run has removed or revoked.
    pub groups: usize,
    pub tokens: usize,
    pub leases: usize,
    /// The paths of the userpass users that it has deleted.
    pub deleted_users: Vec<String>,
    /// What the person could read and nobody has changed since. Those with a known read are first.
    pub secrets: Vec<ExposedSecret>,
    /// Whether the audit log was searched to its beginning. Otherwise a secret without `last_read` may have been read.
    pub reads_complete: bool,
    /// Whether the plan has all that the person's policies allow.
    pub complete: bool,
    pub not_examined: Vec<String>,
    /// The leases that could not be revoked, and why.
    pub failed: BTreeMap<String, String>,
}

#[derive(Serialize)]
pub struct ExposedSecret {
    pub path: String,
    /// The person's last read in the audit log.
    pub last_read: Option<String>,
}

impl Offboarding {
    /// Finds the person by a login name, or by the name or ID of the entity. Creates the entity of a user without one.
    pub async fn find<A: TeamApi>(api: &A, given: &str) -> Result<Self, A::Error> {
        let mounts = visible_mounts(api).await?;
        let mut id = find_entity(api, given, Among::EnabledFirst).await?;
        let mut gaps = Vec::new();
        let all = mounts["auth"].as_object().into_iter().flatten();
        for (path, mount) in all.filter(|(_, it)| it["type"] == "userpass" && !given.contains('/'))
        {
            let (accessor, user) = (text(&mount["accessor"]), format!("auth/{path}users/{given}"));
            if alias_owner(api, "entity", accessor, given).await?.is_some()
                || read(api, &user).await?.is_none()
            {
                continue;
            }
            if id.is_none() {
                id = Some(create_entity(api, accessor, &given.to_lowercase()).await?);
            } else {
                gaps.push(format!("{user} has the same name, but belongs to no entity, and can still log in. If it is the same person, delete it."));
            }
        }
        let unknown =
            || A::refusal("name", "is not the name of a user, or the name or ID of an entity");
        let entity = read(api, &format!("identity/entity/id/{}", id.ok_or_else(unknown)?)).await?;
        Ok(Self { entity: entity.ok_or_else(unknown)?, mounts, gaps })
    }

    #[must_use]
    pub fn name(&self) -> &str {
        login_name(&self.entity)
    }

    /// The person's logins, such as `ben at auth/userpass/`.
    #[must_use]
    pub fn logins(&self) -> Vec<String> {
        let login = |it: &Json| format!("{} at {}", text(&it["name"]), text(&it["mount_path"]));
        elements(&self.entity["aliases"]).iter().map(login).collect()
    }

    /// Ends the person's access. `namespace` is the path of the caller's namespace, as audit records have it.
    pub async fn run<A: TeamApi>(self, api: &A, namespace: &str) -> Result<Offboarded, A::Error> {
        let id = text(&self.entity["id"]);
        let (fields, route) = (json!({ "entity": id }), format!("{OPEN_INCIDENTS}/{id}"));
        let reach = write(api, REACH, fields.clone()).await?;
        let tokens: LeakedTokens = typed::<A, _>(REACH, &reach)?;
        let mut done = Offboarded {
            name: self.name().to_owned(),
            entity_id: id.to_owned(),
            groups: elements(&self.entity["direct_group_ids"]).len(),
            tokens: 0,
            leases: 0,
            deleted_users: Vec::new(),
            secrets: Vec::new(),
            reads_complete: false,
            complete: self.gaps.is_empty(),
            not_examined: self.gaps.clone(),
            failed: BTreeMap::new(),
        };
        if tokens.open != Some(true) {
            let plan = LeakPlan::find(api, &reach, &fields, None).await?;
            if plan.credential().is_some_and(|person| person.calls) {
                return Err(A::refusal(
                    "",
                    "you cannot offboard yourself; ask another administrator",
                ));
            }
            plan.store(api, &route, &fields).await?;
            done.not_examined.extend(plan.notes);
        }
        let entity_path = format!("identity/entity/id/{id}");
        write(api, &entity_path, json!({ "disabled": true, "offboarded": true })).await?;
        if read(api, &entity_path).await?.is_none_or(|it| !elements(&it["group_ids"]).is_empty()) {
            let text = "the entity is disabled, but this server cannot offboard it; upgrade it";
            return Err(A::refusal("", text));
        }
        done.tokens = revoke_tokens(api, &tokens, &fields).await?.max(tokens.tokens.len());
        let mut open = incident(api, &route).await?;
        revoke_leases(api, &open, &mut done).await;
        let reads = self.reads(api, namespace, &mut done).await;
        if !open.contained {
            // With an elevated token, the person has read what the plan does not have.
            let is_rotated = |path: &String| open.secrets.iter().any(|it| it.path == *path);
            let more: Vec<_> =
                reads.keys().filter(|path| self.is_stored(path) && !is_rotated(path)).collect();
            write(api, &route, json!({ "by_hand": more })).await?;
            write(api, &route, json!({ "contained": true })).await?;
            open = incident(api, &route).await?;
        }
        self.free_names(api, &mut done).await?;
        done.list_secrets(&open, &reads);
        if done.complete && done.failed.is_empty() && done.secrets.is_empty() {
            api.send(ApiCall::new("DELETE", &route)).await?;
        }
        Ok(done)
    }

    /// Deletes the userpass users and their aliases. Other aliases stay, or the next login would create a new entity.
    async fn free_names<A: TeamApi>(&self, api: &A, done: &mut Offboarded) -> Result<(), A::Error> {
        let aliases = elements(&self.entity["aliases"]).iter();
        for alias in aliases.filter(|alias| alias["mount_type"] == "userpass") {
            let user = format!("{}users/{}", text(&alias["mount_path"]), text(&alias["name"]));
            api.send(ApiCall::new("DELETE", &user).query("offboarded", "true")).await?;
            let path = format!("identity/entity-alias/id/{}", text(&alias["id"]));
            api.send(ApiCall::new("DELETE", &path)).await?;
            done.deleted_users.push(user);
        }
        Ok(())
    }

    /// Whether a path is that of a KV secret. The mounts of child namespaces are not known here.
    fn is_stored(&self, path: &str) -> bool {
        let mut mounts = self.mounts["secret"].as_object().into_iter().flatten();
        match mounts.find_map(|(at, mount)| Some((path.strip_prefix(at.as_str())?, mount))) {
            Some((rest, mount)) => {
                mount["type"] == "kv"
                    && (mount["options"]["version"] != "2" || rest.starts_with("data/"))
            }
            None => path.contains("/data/") && !path.contains("sys/"),
        }
    }

    /// The time of the person's last successful read of each path. Notes what it could not search.
    async fn reads<A: TeamApi>(
        &self,
        api: &A,
        namespace: &str,
        done: &mut Offboarded,
    ) -> BTreeMap<String, String> {
        let (mut reads, mut until, mut gaps) = (BTreeMap::new(), String::new(), Vec::new());
        for _ in 0..AUDIT_PAGES_MAX {
            let call = ApiCall::new("GET", "sys/audit-search").query("entity_id", &done.entity_id);
            let call =
                call.query("operation", "read").query("limit", "1000").query("until", &until);
            let page = match api.send(call).await {
                Ok(page) => page,
                Err(error) => {
                    gaps.push(A::describe(&error).1);
                    break;
                }
            };
            for record in
                elements(&page["records"]).iter().filter(|it| text(&it["error"]).is_empty())
            {
                if let Some(path) = text(&record["path"]).strip_prefix(namespace) {
                    reads
                        .entry(path.to_owned())
                        .or_insert_with(|| text(&record["time"]).to_owned());
                }
            }
            gaps.extend(elements(&page["gaps"]).iter().map(|gap| text(&gap["reason"]).to_owned()));
            let stopped = text(&page["searched_since"]);
            let is_stuck = stopped == until;
            stopped.clone_into(&mut until);
            if stopped.is_empty() || is_stuck {
                break;
            }
        }
        gaps.extend((!until.is_empty()).then(|| format!("the search stopped at {until}")));
        gaps.sort();
        gaps.dedup();
        done.reads_complete = gaps.is_empty();
        if !done.reads_complete {
            done.not_examined.push(format!(
                "The audit log is incomplete ({}), so secrets that were read with earlier or elevated rights can be missing.",
                gaps.join("; ")
            ));
        }
        reads
    }
}

impl Offboarded {
    fn list_secrets(&mut self, open: &OpenIncident, reads: &BTreeMap<String, String>) {
        let manual = open.by_hand.iter().map(|one| (&one.path, one.changed));
        let all = manual.chain(open.secrets.iter().map(|one| (&one.path, one.changed)));
        for (path, _) in all.filter(|(_, changed)| *changed != Some(true)) {
            let last_read = reads.get(path).cloned();
            self.secrets.push(ExposedSecret { path: path.clone(), last_read });
        }
        self.secrets.sort_by_key(|secret| (secret.last_read.is_none(), secret.path.clone()));
        self.complete &= open.complete;
    }
}

async fn incident<A: TeamApi>(api: &A, route: &str) -> Result<OpenIncident, A::Error> {
    typed::<A, _>(route, &api.send(ApiCall::new("GET", route)).await?)
}

async fn revoke_leases<A: TeamApi>(api: &A, open: &OpenIncident, done: &mut Offboarded) {
    for lease in &open.leases {
        let route = format!("{}sys/leases/revoke", lease.namespace);
        let revoked = write(api, &route, json!({ "lease_id": lease.lease_id })).await;
        match revoked.map_err(|error| A::describe(&error).1) {
            // It ended in the meantime.
            Err(why) if !why.contains("invalid lease") => {
                done.failed.insert(format!("{}{}", lease.namespace, lease.lease_id), why);
            }
            _ => done.leases += 1,
        }
    }
}
