//! The first pass: finds the items that differ from the server's ledger, and those that the source has deleted.

use super::differences::Differences;
use super::facts::ledger_page;
use super::failed;
use super::fallback::{EVERYBODY, STAND_IN};
use super::policy_names::PolicyNames;
use super::progress::Progress;
use super::report::Report;
use super::send::{Id, Line, retried};
use crate::failure::Failure;
use crate::response::data_of;
use crate::session::Session;
use holdfast_client::Request;
use holdfast_contract::normal_name;
use holdfast_migrate::{Error, Item, Options, Remark, Sink, Snapshot};
use holdfast_wire::MigrationStatus;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// Maximum size in bytes of one item of a migration, as JSON.
const ITEM_BYTES_MAX: usize = 8 * 1024 * 1024;

const COLLISION: &str = "another record or a policy has this name in another case or Unicode form, which is the same name in Holdfast; rename or delete one in Vault";
const DIFFERS: &str =
    "it was changed or deleted in Holdfast, and stays so; --overwrite restores Vault's version";
const RETAINED: &str = "Vault has moved or disabled it, but clients have used it in Holdfast; their tokens are revoked, and what they wrote stays in a deleted mount: see `holdfast auth list --deleted`";

type IdHash = [u8; 16];

/// The items of a snapshot.
#[derive(Default)]
pub(super) struct Plan {
    items: BTreeMap<IdHash, Planned>,
    /// The full paths of the mounts, by accessor.
    mounts: BTreeMap<String, String>,
    /// By namespace.
    pub(super) policies: BTreeMap<String, PolicyNames>,
}

pub(super) struct Planned {
    pub(super) digest: [u8; 16],
    pub(super) is_changed: bool,
    /// See [`Line`].
    pub(super) is_known: bool,
    pub(super) refusal: Option<&'static str>,
}

impl Plan {
    /// The report gets the remarks, and counts all items as unchanged.
    pub(super) fn of(
        snapshot: &Snapshot,
        options: &Options,
        status: &MigrationStatus,
        report: &mut Report,
    ) -> Result<Self, Failure> {
        let mut digests = Digests {
            snapshot,
            plan: Self::default(),
            differences: Differences::load(status)?,
            variants: BTreeMap::new(),
            report,
            progress: Progress::new("items converted", None),
        };
        snapshot.convert(options, &mut digests).map_err(failed)?;
        digests.report.affected.extend(digests.differences.of_first_writes());
        Ok(digests.without_collisions())
    }

    /// Reads the ledger. Returns the removals, each before those of the items that it depends on.
    ///
    /// With `overwrite`, all items count as changed: only the server knows which ones have changed there.
    pub(super) async fn compare(
        &mut self,
        session: &Session,
        snapshot: &Snapshot,
        overwrite: bool,
        was_interrupted: bool,
        report: &mut Report,
    ) -> Result<Vec<Line>, Failure> {
        let mut progress = Progress::new("items compared", None);
        let (mut removals, mut members) = (Vec::new(), Vec::new());
        let mut after = Some(String::new());
        while let Some(cursor) = after {
            let request = |_| {
                Request::get("sys/migration/ledger")
                    .query("after", cursor.as_str())
                    .query("changes", "true")
            };
            let page = data_of(&retried(session, request).await?);
            let (entries, next) = ledger_page(&page)
                .ok_or_else(|| Failure::local("the server's ledger has an unknown form"))?;
            for mut known in entries {
                let differs = known.differs == Some(true);
                let id = Id {
                    namespace: known.namespace,
                    mount: known.mount,
                    import: known.import,
                    key: known.key,
                };
                let hash = id.hash(snapshot);
                members.extend((id.import == "member").then_some(hash));
                // The operator has replaced it, as the report asked.
                let is_written = id.import == "policy" && known.digest == STAND_IN && differs;
                report.kept.extend(is_written.then(|| id.place() + &id.key));
                // A mount must release its accessor before it can have another path.
                let is_method = known.accessor.is_some() && id.key.starts_with("auth/");
                let path = known.accessor.and_then(|accessor| self.mounts.get(&accessor));
                let has_moved =
                    path.is_some_and(|path| Some(path) != id.described_mount().as_ref());
                let goes = is_method && (has_moved || path.is_none());
                if known.change.take_if(|_| goes).is_some() {
                    report.notes.push(id.remark(&known.label, RETAINED));
                }
                match self.items.get_mut(&hash) {
                    Some(item) if item.refusal.is_none() && !has_moved => {
                        item.is_changed = overwrite || known.digest != hex::encode(item.digest);
                        item.is_known = true;
                        let stays = (differs && !item.is_changed).then_some(DIFFERS);
                        let changes = known.change.as_deref().into_iter().chain(stays);
                        report.notes.extend(changes.map(|why| id.remark(&known.label, why)));
                    }
                    _ => removals.push((known.order, Line::removal(id, known.label))),
                }
                progress.add(1);
            }
            after = next;
        }
        // The removal of a group's alias ends its memberships.
        if was_interrupted || removals.iter().any(|(_, line)| line.id.import == "group-alias") {
            for hash in members {
                self.items.entry(hash).and_modify(|item| item.is_changed = true);
            }
        }
        removals.sort_unstable_by_key(|(order, _)| *order);
        Ok(removals.into_iter().rev().map(|(_, line)| line).collect())
    }

    pub(super) fn changed(&self) -> usize {
        self.items.values().filter(|item| item.is_changed).count()
    }

    /// `None` for an item that was left out or taken before.
    pub(super) fn take(&mut self, hash: &[u8; 16]) -> Option<Planned> {
        self.items.remove(hash)
    }
}

struct Digests<'a> {
    snapshot: &'a Snapshot,
    plan: Plan,
    differences: Differences,
    /// The IDs that are not in normal form, by that form.
    variants: BTreeMap<IdHash, Vec<IdHash>>,
    report: &'a mut Report,
    progress: Progress,
}

impl Digests<'_> {
    /// Refuses all items that share a name in Holdfast: the one that moved would serve the clients of the others.
    fn without_collisions(mut self) -> Plan {
        for (namespace, names) in &self.plan.policies {
            for (name, _) in names.dangling() {
                let id = Id {
                    namespace: namespace.clone(),
                    mount: "sys/".to_owned(),
                    import: "policy".to_owned(),
                    key: normal_name(name),
                };
                self.variants.entry(id.hash(self.snapshot)).or_default().push(IdHash::default());
            }
        }
        for (normal, mut same) in self.variants {
            same.extend(self.plan.items.contains_key(&normal).then_some(normal));
            for hash in same.iter().filter(|_| same.len() > 1) {
                self.plan.items.entry(*hash).and_modify(|item| item.refusal = Some(COLLISION));
            }
        }
        self.plan
    }
}

impl Sink for Digests<'_> {
    fn item(&mut self, item: Item) -> Result<(), Error> {
        let (id, mut data) = (Id::of(&item), item.data.to_string());
        let affected = self.differences.affecting(&id, &item);
        self.report.affected.extend(affected);
        let policies = self.plan.policies.entry(id.namespace.clone()).or_default();
        policies.add(&id, &item);
        let too_large = (data.len() > ITEM_BYTES_MAX).then_some("it is too large");
        let refusal = policies.reaches_anew(&id).then_some(COLLISION);
        let accessor = item.data["accessor"].as_str().map(str::to_owned);
        self.plan.mounts.extend(accessor.zip(id.described_mount()));
        // A quota ends with its mount. If the source has made both again, only the mount's accessor shows that.
        if let ("quotas", Some(path)) = (item.label, item.data["path"].as_str()) {
            let own = self.plan.mounts.iter().filter(|(_, at)| path.starts_with(*at));
            data.extend(own.map(|(accessor, _)| accessor.as_str()));
        }
        match self.plan.items.entry(id.hash(self.snapshot)) {
            Entry::Occupied(_) => {
                let remark = id.remark(item.label, "another record has the same name");
                self.report.omitted.push(remark);
            }
            Entry::Vacant(free) => {
                let key = id.normal_key(&item.data);
                if key != id.key {
                    let normal = Id { key, ..id }.hash(self.snapshot);
                    self.variants.entry(normal).or_default().push(*free.key());
                }
                free.insert(Planned {
                    digest: self.snapshot.digest(data.as_bytes()),
                    is_changed: true,
                    is_known: false,
                    refusal: refusal.or(too_large),
                });
                self.report.count(item.label).unchanged += 1;
            }
        }
        self.progress.add(1);
        Ok(())
    }

    fn omit(&mut self, omission: Remark) {
        self.report.omitted.push(omission);
    }

    fn lose_restriction(&mut self, mount: &str) {
        let path = if mount.ends_with("identity/") { EVERYBODY } else { mount };
        self.report.suspended.insert(path.to_owned());
    }

    fn note(&mut self, note: Remark) {
        self.report.notes.push(note);
    }
}
