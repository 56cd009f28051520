//! Says what restoring a snapshot would change in the live state.

use super::loaded_snapshots::not_opened;
use super::outside_facts::{self, OutlivingFacts, RENEWED_MAX, RenewedLease};
use crate::snapshots::{READ_TIME, Snapshots, blocking};
use holdfast_barrier::snapshot::{OpenSnapshot, RecordDifference};
use holdfast_barrier::{FormatGate, Freshness, Name, Txn};
use holdfast_contract::{
    Client, Kind, Kinds, Lookups, MountEntry, Namespace, Refusal, Reply, mounts, namespaces,
};
use holdfast_core::{Core, mount_copies, mount_retention};
use holdfast_types::{Class, MountId, NamespaceId};
use holdfast_wire::undo::RestoreEffect::{self, Discarded, Reverted, Revived};
use holdfast_wire::undo::{RecordTopic, RestoreDifference, RestorePreview};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of records that the preview of a restore compares. With more, it is marked as incomplete.
const COMPARED_MAX: usize = 20_000_000;
/// Maximum number of entries in each list of the preview of a restore. With more, it is marked as incomplete.
const LISTED_MAX: usize = 2_000;
/// Maximum number of names that the preview of a restore gives for each kind of record in a mount. It counts all of them.
const NAMES_MAX: usize = 20;

impl Snapshots {
    /// Compares the snapshot in the request's body with the live state.
    pub async fn preview_restore(&self, core: &Core, client: &Client) -> Result<Reply, Refusal> {
        let file = self.receive_open(&core.barrier, client).await?;
        let (mut preview, _) = compare(core, &file).await?;
        let mut saved = core.barrier.begin_in_whole(&file).map_err(not_opened)?;
        preview.differences.extend(limited_roles(core, &mut saved, false).await?);
        preview.differences.sort_by_key(|one| one.topic);
        Ok(Reply::json(json!(preview)))
    }
}

/// See [`holdfast_contract::Kind::limited_roles`].
pub(crate) async fn limited_roles(
    core: &Core,
    txn: &mut Txn,
    only_ended: bool,
) -> Result<Vec<RestoreDifference>, Refusal> {
    let mut found = Differences::default();
    for namespace in namespaces::with_root(txn)? {
        Txn::unverified(txn, |txn| {
            for mount in mounts::committed_within(txn, namespace.id, "auth/")? {
                let Some(list) = mount.kind(&core.kinds).and_then(|kind| kind.limited_roles) else {
                    continue;
                };
                for role in list(
                    &mut core
                        .context(txn, &mut Lookups::default(), namespace.id, &mount)
                        .confined(),
                    only_ended,
                )? {
                    found.add(
                        RecordTopic::LimitedRoles,
                        Discarded,
                        &format!("{}{}", namespace.path, mount.path),
                        &[role],
                    );
                }
            }
            Ok::<_, Refusal>(())
        })?;
        tokio::task::yield_now().await;
    }
    Ok(found.listed.into_values().collect())
}

pub(crate) async fn compare(
    core: &Core,
    file: &OpenSnapshot,
) -> Result<(RestorePreview, OutlivingFacts), Refusal> {
    let mut comparison = StateComparison {
        saved: core.barrier.begin_in_whole(file).map_err(not_opened)?,
        live: core.begin(Freshness::Linearizable, READ_TIME).await?,
        kinds: core.kinds.clone(),
        budget: COMPARED_MAX,
        found: Differences::default(),
        renewed: Vec::new(),
        paths: BTreeMap::new(),
        numbers: BTreeMap::new(),
    };
    let can_carry =
        file.header().can_carry() && comparison.live.supports(FormatGate::CARRIED_PROMISES)?;
    blocking(move || {
        comparison.namespaces()?;
        let mut facts = OutlivingFacts::new(comparison.live.now_ms());
        facts.add_numbers(comparison.numbers);
        let mut renewed_leases = 0;
        comparison.renewed.sort_unstable();
        for lease in &comparison.renewed {
            if can_carry && renewed_leases < RENEWED_MAX && facts.add_lease(lease) {
                renewed_leases += 1;
            } else {
                let path = &comparison.paths[&lease.mount];
                comparison.found.add(RecordTopic::Leases, Reverted, path, &[]);
            }
        }
        let Differences { listed, partial, only_full } = comparison.found;
        let preview = RestorePreview {
            renewed_leases: can_carry.then_some(renewed_leases),
            complete: comparison.budget > 0
                && listed.len().max(partial.len()).max(only_full.len()) <= LISTED_MAX,
            differences: listed.into_values().take(LISTED_MAX).collect(),
            partial: partial.into_iter().take(LISTED_MAX).collect(),
            only_full: only_full.into_iter().take(LISTED_MAX).collect(),
            predates_rotation: Some(
                comparison.saved.key_history()?.rotated_ms
                    < comparison.live.key_history()?.rotated_ms
                    || comparison.live.has_other_audit_key(&comparison.saved),
            ),
            shares_changed: comparison.live.lacks_shares_of(&comparison.saved)?,
            opens_old_state: comparison.live.is_opened_by(&mut comparison.saved)?,
        };
        Ok((preview, facts))
    })
    .await?
}

#[derive(Default)]
struct Differences {
    listed: BTreeMap<(RecordTopic, RestoreEffect, String), RestoreDifference>,
    partial: BTreeSet<String>,
    only_full: BTreeSet<String>,
}

impl Differences {
    fn add(
        &mut self,
        topic: RecordTopic,
        effect: RestoreEffect,
        path: &str,
        components: &[String],
    ) {
        let new = || RestoreDifference {
            topic,
            effect,
            path: path.to_owned(),
            count: 0,
            names: Vec::new(),
        };
        let known = self.listed.entry((topic, effect, path.to_owned())).or_insert_with(new);
        // A revoked intermediate CA is also a revoked certificate, whose serial number begins its name.
        let serial = components
            .first()
            .and_then(|name| name.split_once(' '))
            .filter(|_| topic == RecordTopic::Revocations);
        if let Some(at) =
            serial.and_then(|(serial, _)| known.names.iter().position(|name| name == serial))
        {
            known.names.remove(at);
            known.count -= 1;
        }
        known.count += 1;
        if known.names.len() < NAMES_MAX && !components.is_empty() {
            known.names.extend(match topic {
                // Lease IDs and role IDs grant something, and policies can hide the paths of secrets.
                RecordTopic::Leases
                | RecordTopic::Credentials
                | RecordTopic::Secrets
                | RecordTopic::PluginRecords
                | RecordTopic::Mfa
                | RecordTopic::Settings => None,
                RecordTopic::Revocations => components.last().cloned(),
                RecordTopic::KeyVersions => Some(components.join(" v")),
                _ => Some(components.join("/")),
            });
            known.names.sort_unstable();
        }
    }
}

const fn effect_of(difference: RecordDifference) -> RestoreEffect {
    match difference {
        RecordDifference::OnlyLive => Discarded,
        RecordDifference::Changed => Reverted,
        RecordDifference::OnlySaved => Revived,
    }
}

/// The items of two lists by their IDs, each with what a restore does to it.
fn paired<T, K: Ord>(
    live: Vec<T>,
    saved: Vec<T>,
    id: fn(&T) -> K,
    is_same: fn(&T, &T) -> bool,
) -> Vec<(T, Option<RestoreEffect>)> {
    let mut live: BTreeMap<K, T> = live.into_iter().map(|item| (id(&item), item)).collect();
    let mut all = Vec::new();
    for then in saved {
        let effect = live
            .remove(&id(&then))
            .map_or(Some(Revived), |now| (!is_same(&now, &then)).then_some(Reverted));
        all.push((then, effect));
    }
    all.extend(live.into_values().map(|now| (now, Some(Discarded))));
    all
}

struct StateComparison {
    live: Txn,
    saved: Txn,
    kinds: Kinds,
    budget: usize,
    found: Differences,
    renewed: Vec<RenewedLease>,
    /// The paths of their mounts.
    paths: BTreeMap<(NamespaceId, MountId), String>,
    /// See [`holdfast_contract::Kind::numbered`].
    numbers: BTreeMap<((NamespaceId, MountId), String), u32>,
}

impl StateComparison {
    fn namespaces(&mut self) -> Result<(), Refusal> {
        let (live, saved) =
            (namespaces::with_root(&mut self.live)?, namespaces::with_root(&mut self.saved)?);
        for (namespace, effect) in paired(live, saved, |one| one.id, |a, b| a.lock == b.lock) {
            if let Some(effect) = effect {
                self.found.add(
                    RecordTopic::Namespaces,
                    effect,
                    "",
                    std::slice::from_ref(&namespace.path),
                );
            }
            // The keys of all namespaces would not fit the read sets.
            Txn::unverified_in(
                self,
                |this| &mut this.live,
                |this| {
                    Txn::unverified_in(
                        this,
                        |this| &mut this.saved,
                        |this| this.namespace(&namespace),
                    )
                },
            )?;
        }
        Ok(())
    }

    fn namespace(&mut self, namespace: &Namespace) -> Result<(), Refusal> {
        let (id, path) = (namespace.id, &namespace.path);
        for (topic, name) in [
            (RecordTopic::Policies, Name::new(id, Class::Policy)),
            (RecordTopic::Incidents, Name::new(id, Class::Config).with("incident")),
        ] {
            self.live.compare_with(
                &mut self.saved,
                &name,
                &mut self.budget,
                |difference, components| {
                    self.found.add(topic, effect_of(difference), path, components);
                    if topic == RecordTopic::Policies && difference != RecordDifference::OnlyLive {
                        self.found.partial.insert(format!("policy {path}{}", components.concat()));
                    }
                },
            )?;
        }
        let enabled = |txn: &mut Txn| match txn.has_namespace(id)? {
            true => mounts::committed(txn, id),
            false => Ok(Vec::new()),
        };
        for (mount, effect) in paired(
            enabled(&mut self.live)?,
            enabled(&mut self.saved)?,
            |one| one.id,
            |a, b| *b == MountEntry { generation: b.generation, ..a.clone() },
        ) {
            if ![mounts::SYSTEM, mounts::CUBBYHOLE].contains(&mount.id) {
                self.mount(
                    namespace,
                    &mount,
                    effect.filter(|effect| *effect == Reverted || !mount.is_builtin()),
                )?;
            }
        }
        self.deleted_mounts(namespace)
    }

    /// Those that the live state retains, unless they are enabled in the snapshot.
    fn deleted_mounts(&mut self, namespace: &Namespace) -> Result<(), Refusal> {
        if !self.live.has_namespace(namespace.id)? {
            return Ok(());
        }
        for mount in mounts::removed(&mut self.live, namespace.id)? {
            let then =
                Txn::unverified(&mut self.saved, |txn| match txn.has_namespace(namespace.id)? {
                    true => mounts::by_id(txn, namespace.id, mount.id),
                    false => Ok(None),
                })?;
            if self.is_retained(namespace, &mount)? && !matches!(then, Some((_, false))) {
                self.mount(namespace, &mount, then.is_none().then_some(Discarded))?;
            }
        }
        Ok(())
    }

    fn is_retained(&mut self, namespace: &Namespace, mount: &MountEntry) -> Result<bool, Refusal> {
        let name = mount_retention::retained(namespace.id).with(mount.id.to_string());
        Ok(namespaces::by_id(&mut self.live, namespace.id)?.is_some()
            && self.live.peek(&name)?.is_some())
    }

    /// Returns whether the snapshot has records of a mount that were changed or deleted since.
    fn records(
        &mut self,
        place: (NamespaceId, MountId),
        kind: Option<&Kind>,
        path: &str,
        is_restored: bool,
    ) -> Result<bool, Refusal> {
        let (topics, meanings) =
            kind.map_or((&[][..], &[][..]), |kind| (kind.topics, kind.meanings));
        let numbered = kind.and_then(|kind| kind.numbered).filter(|_| is_restored);
        let (root, mut changed, mut has_older_records) =
            (mounts::prefix(place.0, place.1), Vec::new(), false);
        self.live.compare_with(
            &mut self.saved,
            &root,
            &mut self.budget,
            |difference, components| {
                let Some((folder, rest)) = components.split_first() else {
                    return;
                };
                let effect = effect_of(difference);
                if numbered.is_some_and(|(own, lost)| folder == own || folder == lost)
                    && let (Discarded, [name, number]) = (effect, rest)
                    && let Ok(number) = number.parse::<u32>()
                {
                    let highest = self.numbers.entry((place, name.clone())).or_default();
                    *highest = number.max(*highest);
                }
                let topic = topics.iter().find(|(known, _)| known == folder);
                let topic = topic.map_or(RecordTopic::Settings, |(_, topic)| *topic);
                // Destroyed credentials stay denied.
                if topic == RecordTopic::Bookkeeping
                    || topic == RecordTopic::Credentials && effect != Discarded
                {
                    return;
                }
                has_older_records |= effect != Discarded;
                match meanings.iter().find(|(known, _)| known == folder && effect == Reverted) {
                    Some((_, meaning)) => changed.push((*meaning, components.to_vec())),
                    None => self.found.add(topic, effect, path, rest),
                }
            },
        )?;
        for (meaning, components) in changed {
            let name = root.clone().with_all(components.iter().map(String::as_str));
            let undone = mount_copies::undone(
                meaning,
                &components[1..],
                self.saved.peek(&name)?,
                self.live.peek(&name)?,
            )?;
            if undone.is_empty() {
                self.found.add(RecordTopic::Settings, Reverted, path, &[]);
            }
            for (topic, effect, name) in undone {
                self.found.add(topic, effect, path, &[name]);
            }
        }
        Ok(has_older_records)
    }

    fn leases(
        &mut self,
        place @ (namespace, mount): (NamespaceId, MountId),
        path: &str,
    ) -> Result<(), Refusal> {
        let leases = Name::new(namespace, Class::Lease).with(mount.to_string());
        self.live.compare_with(&mut self.saved, &leases, &mut self.budget, |difference, _| {
            // Only an earlier expiry matters of a change, and a token can cause it too.
            if difference != RecordDifference::Changed {
                self.found.add(RecordTopic::Leases, effect_of(difference), path, &[]);
            }
        })?;
        if self.live.has_namespace(namespace)? && self.saved.has_namespace(namespace)? {
            let renewed =
                outside_facts::renewed(&mut self.live, &mut self.saved, place, &mut self.budget)?;
            self.paths.extend(renewed.first().map(|_| (place, path.to_owned())));
            self.renewed.extend(renewed);
        }
        Ok(())
    }

    fn mount(
        &mut self,
        namespace: &Namespace,
        mount: &MountEntry,
        effect: Option<RestoreEffect>,
    ) -> Result<(), Refusal> {
        let mut path = format!("{}{}", namespace.path, mount.path);
        if effect == Some(Discarded) && mount.original.is_some() {
            path.push_str(" (a restored copy; its original may have these too)");
        }
        let place = (namespace.id, mount.id);
        let has_older_records =
            self.records(place, mount.kind(&self.kinds), &path, effect != Some(Discarded))?;
        self.leases(place, &path)?;
        if let Some(effect) = effect {
            self.found.add(
                if mount.is_auth() { RecordTopic::AuthMethods } else { RecordTopic::Mounts },
                effect,
                &namespace.path,
                std::slice::from_ref(&mount.path),
            );
        }
        let is_retained = effect == Some(Revived) && self.is_retained(namespace, mount)?;
        if is_retained {
            self.found.partial.insert(format!("deleted mount {path}"));
        }
        if has_older_records || !is_retained && matches!(effect, Some(Reverted | Revived)) {
            match mount.is_auth() || mount.is_builtin() {
                true => self.found.only_full.insert(path),
                false => self.found.partial.insert(format!("mount {path}")),
            };
        }
        Ok(())
    }
}
