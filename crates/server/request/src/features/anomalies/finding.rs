//! Findings: unusual accesses, with one for each cause. Records of the mount `sys/` in the
//! namespace of the secrets: `unusual-access/<id>`. The id is a keyed hash of the cause, so
//! whatever has the same cause is added to the same finding, until somebody marks that as expected.
//! Further secrets are then added to a new one.

use super::profile::{Counts, FADE_DAYS, Moment, Profile, Reason};
use super::recent::{Read, Seen, network_text};
use holdfast_barrier::{HmacPurpose, Name, RecordChange, ScanGuard, Stored, Tally, Txn, TxnError};
use holdfast_contract::{Events, MountChange, MountEvent, mounts};
use holdfast_types::NamespaceId;
use serde::{Deserialize, Serialize};

/// Maximum number of findings of unusual access per namespace. Further ones are only counted, so
/// that new findings cannot displace an older one.
pub(crate) const FINDINGS_MAX: usize = 100;
/// Maximum number of open findings of unusual access per entity, so that one entity cannot hide
/// others. All callers without an entity count as one, because they can invent names.
pub(crate) const ENTITY_FINDINGS_MAX: usize = FINDINGS_MAX / 5;
/// Maximum number of secrets listed per finding of unusual access.
const SECRETS_MAX: usize = 50;
/// Maximum total size in bytes of the paths in a finding of unusual access up to which secrets are
/// added. All findings of a namespace must fit into one transaction.
const PATHS_BYTES_MAX: usize = 32 * 1024;
/// Maximum number of usual callers or networks that a finding of unusual access names. The rest are
/// counted.
const USUAL_MAX: usize = 3;
const FINDINGS: &str = "unusual-access";
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

pub(crate) fn findings(namespace: NamespaceId) -> Name {
    mounts::prefix(namespace, mounts::SYSTEM).with(FINDINGS)
}

/// A secret in a finding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Secret {
    /// The path of the request within the namespace. Policies decide by it who may know the secret.
    pub(crate) read_path: String,
    /// The path as commands spell it.
    pub(crate) path: String,
}

impl Secret {
    fn new(seen: &Seen) -> Self {
        let (mount, path) = (&seen.mount, &*seen.read.path);
        let is_versioned = mount.kind == "kv" && mount.version == "2";
        let shown = path.strip_prefix("data/").filter(|_| is_versioned);
        Self {
            read_path: format!("{}{path}", mount.path),
            path: format!("{}{}", mount.path, shown.unwrap_or(path)),
        }
    }
}

/// Unusual accesses with one cause.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Finding {
    pub(crate) reason: Reason,
    pub(crate) caller: String,
    /// The caller's entity; empty if there is none.
    pub(crate) entity_id: String,
    /// The accessor of the caller's token.
    pub(crate) accessor: String,
    pub(crate) network: String,
    hour: u64,
    reads: u64,
    /// Times of the first access, and of the last one to a further secret.
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
    pub(crate) secrets: Vec<Secret>,
    /// There were more secrets.
    pub(crate) more: bool,
    /// What was usual for the first secret, and for how many days that was known.
    usual: Vec<String>,
    known_days: u64,
    /// When somebody marked it as expected; 0 = nobody did.
    expected_ms: u64,
}

impl Stored for Finding {
    const VERSION: u8 = 1;
}

impl Finding {
    /// Whether somebody should look at it.
    pub(crate) const fn is_open(&self, now_ms: u64) -> bool {
        self.expected_ms == 0 && !self.is_over(now_ms)
    }

    /// Marks it as expected, see [`Finding::expects`].
    pub(crate) const fn expect(&mut self, now_ms: u64) {
        self.expected_ms = now_ms;
    }

    /// Whether an access with the same cause becomes usual without a report: to the secrets of the finding. If there were too many
    /// to list them, their directories count.
    fn expects(&self, secret: &Secret) -> bool {
        let directory = |one: &Secret| {
            one.read_path.rsplit_once('/').map(|(directory, _)| directory.to_owned())
        };
        let is_beside = |one: &Secret| directory(one) == directory(secret);
        self.expected_ms > 0
            && (self.secrets.contains(secret) || self.more && self.secrets.iter().any(is_beside))
    }

    const fn is_over(&self, now_ms: u64) -> bool {
        let since_ms = if self.expected_ms > 0 { self.expected_ms } else { self.last_ms };
        now_ms >= since_ms + FADE_DAYS * DAY_MS
    }

    /// What is unusual, in a sentence about the paths of the secrets that the reader may know.
    pub(crate) fn text(&self, paths: &[String]) -> String {
        let first = paths.first().map_or("", String::as_str);
        let has_more = self.more && paths.len() == self.secrets.len();
        let what = match (paths.len(), has_more) {
            (count, true) => {
                let others = count.saturating_sub(1);
                format!("{first} and more than {others} others were")
            }
            (0 | 1, _) => format!("{first} was"),
            (2, _) => format!("{first} and one other were"),
            (count, _) => format!("{first} and {} others were", count - 1),
        };
        let caller = &self.caller;
        let usual = self.usual.join(", ");
        let time = match self.known_days {
            0 | 1 => String::new(),
            days => format!(" in {days} days"),
        };
        match self.reason {
            Reason::Caller => {
                format!("{what} read by {caller} for the first time{time}; before only by {usual}")
            }
            Reason::Network => format!(
                "{what} read by {caller} from {} for the first time{time}; before only from {usual}",
                self.network
            ),
            Reason::Hour => format!(
                "{what} read by {caller} between {}:00 and {}:00 UTC for the first time{time}; before only at about {usual}",
                self.hour,
                (self.hour + 1) % 24
            ),
            Reason::Rate => format!(
                "{what} read {} times in an hour by {caller}; before at most {usual} times",
                self.reads
            ),
        }
    }
}

impl Reason {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Caller => "caller",
            Self::Network => "network",
            Self::Hour => "hour",
            Self::Rate => "rate",
        }
    }
}

/// An unusual access.
pub(super) struct Report<'a> {
    pub(super) seen: &'a Seen,
    pub(super) reason: Reason,
    pub(super) known: &'a Profile,
    pub(super) now: Moment,
}

impl Report<'_> {
    /// Whether somebody has marked the cause as expected. Otherwise adds the access to its finding.
    pub(super) fn is_expected(&self, txn: &mut Txn, counts: &mut Counts) -> Result<bool, TxnError> {
        let namespace = self.seen.read.namespace;
        let now_ms = self.now.ms;
        let secret = Secret::new(self.seen);
        // Those before it are expected. Their number is limited like that of all findings.
        let mut number = 0;
        let (name, known) = loop {
            let name = findings(namespace).with(self.id(txn, number));
            let known = txn.load::<Finding>(&name)?;
            match known.filter(|known| !known.is_over(now_ms)) {
                Some(known) if known.expects(&secret) => return Ok(true),
                Some(known) if !known.is_open(now_ms) => number += 1,
                known => break (name, known),
            }
        };
        let mut finding = match known {
            Some(known) => Finding::clone(&known),
            None => {
                txn.tally(Tally::UnusualAccess);
                let all = findings(namespace);
                let entity_id = &self.seen.read.caller.entity_id;
                if !has_share(txn, counts, (&all, entity_id), now_ms)?
                    || !has_room(txn, counts, namespace, now_ms)?
                {
                    tracing::warn!("too many findings, unusual access not listed");
                    return Ok(false);
                }
                counts.add(share(&all, entity_id));
                counts.add(all);
                self.finding()
            }
        };
        if finding.secrets.contains(&secret) || finding.more {
            return Ok(false);
        }
        let paths = finding.secrets.iter();
        let bytes: usize = paths.map(|one| one.read_path.len() + one.path.len()).sum();
        if finding.secrets.len() < SECRETS_MAX && bytes < PATHS_BYTES_MAX {
            finding.secrets.push(secret);
        } else {
            finding.more = true;
        }
        finding.last_ms = now_ms;
        txn.store(&name, &finding)?;
        Ok(false)
    }

    /// The id of a finding with this cause. `number` counts those that are expected.
    fn id(&self, txn: &Txn, number: usize) -> String {
        let Read { caller, network, .. } = &*self.seen.read;
        // Several callers can come from a new network.
        let cause = match self.reason {
            Reason::Network => network.map_or_else(String::new, network_text),
            Reason::Caller | Reason::Hour | Reason::Rate => {
                let (is_entity, who) = caller.key();
                format!("{is_entity}\0{who}")
            }
        };
        let reason = self.reason.as_str();
        let message = format!("{reason}\0{number}\0{cause}");
        let hash = txn.hmac(HmacPurpose::ANOMALY_ID, &[message.as_bytes()]);
        hex::encode(hash.get(..5).unwrap_or_default())
    }

    fn finding(&self) -> Finding {
        let (seen, now) = (self.seen, self.now);
        let mut usual = self.known.instead_of(self.reason, now);
        if usual.len() > USUAL_MAX && self.reason != Reason::Hour {
            let others = usual.len() - USUAL_MAX;
            usual.truncate(USUAL_MAX);
            usual.push(format!("{others} more"));
        }
        Finding {
            reason: self.reason,
            caller: seen.read.caller.name.clone(),
            entity_id: seen.read.caller.entity_id.clone(),
            accessor: seen.accessor.clone(),
            network: seen.read.network.map_or_else(String::new, network_text),
            hour: now.hour,
            reads: seen.reads,
            first_ms: now.ms,
            last_ms: now.ms,
            secrets: Vec::new(),
            more: false,
            usual,
            known_days: self.known.known_days(now),
            expected_ms: 0,
        }
    }
}

/// Under what the open findings about an entity are counted. There are no such records.
fn share(all: &Name, entity_id: &str) -> Name {
    all.clone().with("entity").with(entity_id)
}

/// Whether there may be another finding about an entity.
fn has_share(
    txn: &mut Txn,
    counts: &mut Counts,
    (all, entity_id): (&Name, &str),
    now_ms: u64,
) -> Result<bool, TxnError> {
    // Each transaction reads them once.
    let were_read = all.clone().with("entity");
    if counts.known(&were_read).is_none() {
        counts.add(were_read);
        let found = txn.read_all_below::<Finding>(all, ScanGuard::SoftLimit)?;
        for (_, finding) in found.iter().filter(|(_, one)| one.is_open(now_ms)) {
            counts.add(share(all, &finding.entity_id));
        }
    }
    let count = counts.known(&share(all, entity_id));
    Ok(count.unwrap_or_default() < ENTITY_FINDINGS_MAX)
}

/// Whether there is room for another finding. If there is none, deletes old ones and the one that was first marked as expected.
fn has_room(
    txn: &mut Txn,
    counts: &mut Counts,
    namespace: NamespaceId,
    now_ms: u64,
) -> Result<bool, TxnError> {
    let all = findings(namespace);
    let count = counts.below(txn, &all, FINDINGS_MAX)?;
    if count != FINDINGS_MAX {
        return Ok(count < FINDINGS_MAX);
    }
    let found = txn.read_all_below::<Finding>(&all, ScanGuard::SoftLimit)?;
    let expected = found.iter().map(|(_, finding)| finding.expected_ms);
    let first_ms = expected.filter(|expected_ms| *expected_ms > 0).min();
    for (id, finding) in found {
        let name = all.clone().with(id);
        let is_first = first_ms == Some(finding.expected_ms);
        if (is_first || finding.is_over(now_ms)) && txn.contains(&name)? {
            txn.delete(&name)?;
            counts.remove(&all, 1);
        }
    }
    let has_room = counts.below(txn, &all, FINDINGS_MAX)? < FINDINGS_MAX;
    if !has_room {
        // Above the limit, this transaction does not read all findings again.
        counts.add(all);
    }
    Ok(has_room)
}

/// Events of the mount `sys/`. They name no secret: whoever gets one asks for the finding, and sees what its policies allow.
pub(crate) static EVENTS: Events =
    Events { prefix: "unusual-access", operations: &["found"], describe, response: |_, _| None };

fn describe(changed: &[MountChange<'_>]) -> Vec<MountEvent> {
    let described = |record: &MountChange<'_>| {
        let [part, id] = record.path() else {
            return None;
        };
        if part != FINDINGS || record.change() == RecordChange::Deleted {
            return None;
        }
        let finding = record.value::<Finding>()?;
        if finding.first_ms != finding.last_ms || finding.expected_ms > 0 {
            return None;
        }
        Some(MountEvent {
            operation: "found",
            path: FINDINGS.to_owned(),
            data_path: FINDINGS.to_owned(),
            secret: FINDINGS.to_owned(),
            metadata: vec![("id", id.clone()), ("reason", finding.reason.as_str().to_owned())],
        })
    };
    changed.iter().filter_map(described).collect()
}
