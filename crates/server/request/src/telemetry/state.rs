//! Metrics about this node and its peers.
//!
//! A sealed node cannot check the token of whoever reads its metrics. So the `peer` metrics of the
//! other nodes show that it is sealed.

use super::inventory::Inventory;
use super::probe::Probes;
use super::sheet::{Labels, Sheet, label};
use crate::features::anomalies::Accesses;
use holdfast_audit::Devices;
use holdfast_backup::continuous::archive_status::{self, ArchiveHealth};
use holdfast_backup::schedule;
use holdfast_barrier::{Barrier, ClockStatus, Tally, Txn, TxnError};
use holdfast_ceremonies::holders::custody::Roster;
use holdfast_core::Core;
use holdfast_machine::{MemberStatus, ReplicaStatus, Role};
use holdfast_membership::members::Observed;
use holdfast_membership::own_state::Certificates;
use holdfast_membership::status::member_facts;
use holdfast_readiness::health::ClusterHealth;
use prometheus_client::registry::{Registry, Unit};

/// A node that was not heard of for this long is unreachable.
const UNREACHABLE_MS: u64 = 10_000;

/// The parts of a node that are measured at each scrape.
pub(crate) struct Sources<'a> {
    pub(crate) core: &'a Core,
    pub(crate) certificates: Certificates,
    pub(crate) accesses: &'a Accesses,
    pub(crate) devices: &'a Devices,
    pub(crate) observed: &'a Observed,
}

pub(super) fn measure(sources: &Sources<'_>) -> Registry {
    let mut sheet = Sheet(Registry::with_prefix("holdfast"));
    let barrier = &sources.core.barrier;
    let status = barrier.replica().status();
    node(&mut sheet, sources.core, sources.certificates, &status);
    raft(&mut sheet, barrier, &status);
    read_leases(&mut sheet, sources.core, &status);
    peers(&mut sheet, &status);
    clock(&mut sheet, barrier);
    storage(&mut sheet, barrier, &status);
    secrets(&mut sheet, barrier, sources.accesses);
    stored(&mut sheet, barrier);
    audit(&mut sheet, sources.devices);
    barrier.memory::<Probes>().show(&mut sheet);
    barrier.memory::<Inventory>().show(&mut sheet);
    sheet.0
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

fn node(sheet: &mut Sheet, core: &Core, certificates: Certificates, status: &ReplicaStatus) {
    let own = status.members.iter().find(|one| one.id == status.node);
    let text = |text: Option<&String>| text.cloned().unwrap_or_default();
    let labels = vec![
        ("node", status.node.0.to_string()),
        ("region", text(own.map(|own| &own.region))),
        ("zone", text(own.map(|own| &own.zone))),
        ("version", core.info.version.clone()),
        ("voter", own.is_some_and(|own| own.voter).to_string()),
    ];
    sheet.numbers("node_info", "Always 1; the labels describe this node", None, [(labels, 1)]);
    sheet.flag("sealed", "1 if this node is sealed", core.barrier.is_sealed());
    key_holders(sheet, core);
    let seals = core.barrier.seal_health().into_iter();
    sheet.numbers(
        "auto_unseal_healthy",
        "1 if the seal decrypted this node's key at the last check, which runs every five minutes",
        None,
        seals.map(|(seal, works)| (label("seal", &seal), u64::from(works))),
    );
    sheet.flag(
        "warning",
        "1 if this node reports a problem in sys/health",
        status.trouble().is_some(),
    );
    let expiry = [("peer", certificates.peer), ("api", certificates.api)];
    let expiry = expiry.into_iter().filter_map(|(name, at)| {
        let at = u64::try_from(at?).ok()?;
        Some((label("certificate", name), seconds(at.saturating_mul(1000))))
    });
    sheet.seconds(
        "certificate_expiry_timestamp",
        "Expiry time of this node's certificates, since the Unix epoch",
        expiry,
    );
}

fn clock(sheet: &mut Sheet, barrier: &Barrier) {
    let clock = barrier.clock_status().ok();
    let mut add = |name, help, ms: fn(&ClockStatus) -> i64| {
        sheet.seconds(
            name,
            help,
            clock.as_ref().map(|clock| (Labels::new(), ms(clock) as f64 / 1000.0)),
        );
    };
    add("clock_gap", "The majority's wall clock minus the cluster's date", |clock| clock.gap_ms);
    add(
        "clock_offset",
        "Cluster time minus the cluster's date: the sum of all corrections",
        |clock| clock.calendar.offset_ms(),
    );
    add(
        "clock_unconfirmed_jump",
        "The last jump of the date by over a day, until it is confirmed; otherwise 0",
        ClockStatus::unconfirmed_jump_ms,
    );
}

fn key_holders(sheet: &mut Sheet, core: &Core) {
    let txn = core.barrier.begin_local().ok();
    let txn = txn.filter(|txn| txn.supports(holdfast_barrier::FormatGate::KEY_HOLDERS) == Ok(true));
    let roster = txn.and_then(|mut txn| Roster::of(&mut txn).ok());
    let missing = roster.as_ref().map(Roster::missing_recovery_proofs);
    let (proven, wanted) = roster.map(|roster| roster.proven()).unzip();
    let plain = |count| (Vec::new(), count);
    let help =
        "Key holders who have proved custody of their share, or used it, in the last 90 days";
    sheet.numbers("key_holders_proven", help, None, proven.map(plain));
    let help = "Key holders who should have: the threshold plus one, or all if there are no more";
    sheet.numbers("key_holders_wanted", help, None, wanted.map(plain));
    let help = "Further key holders who must prove their recovery key, key file or share, so that a threshold has in the last 365 days";
    sheet.numbers("key_holders_recovery_missing", help, None, missing.map(plain));
}

fn raft(sheet: &mut Sheet, barrier: &Barrier, status: &ReplicaStatus) {
    sheet.flag("raft_leads", "1 if this node is the leader", status.role == Role::Leader);
    sheet.flag("raft_has_leader", "1 if this node knows the leader", status.leader.is_some());
    sheet.number("raft_term", "Current Raft term", status.term);
    sheet.number(
        "raft_committed_index",
        "Index of the last log entry known to be committed",
        status.committed,
    );
    sheet.number("raft_applied_index", "Index of the last applied log entry", status.applied);
    let voters = status.members.iter().filter(|member| member.voter).count();
    sheet.number("raft_voters", "Number of voters", voters as u64);
    let members = member_facts(barrier, status);
    let health = ClusterHealth::of(&members);
    sheet.numbers(
        "failure_tolerance",
        "Number of nodes that can fail without stopping writes; missing while nodes of 0.3.0 hide their links",
        None,
        health.unreported_links().is_empty().then(|| (Labels::new(), health.failure_tolerance())),
    );
    sheet.number(
        "broken_links",
        "Number of pairs of running nodes that cannot reach each other",
        health.broken_links().len() as u64,
    );
    let age_ms = barrier.replica().staleness_ms();
    sheet.seconds(
        "raft_state_age",
        "Upper bound on the staleness of this node's state",
        age_ms.map(|age_ms| (Labels::new(), seconds(age_ms))),
    );
}

fn read_leases(sheet: &mut Sheet, core: &Core, status: &ReplicaStatus) {
    let leases = core.barrier.replica().read_lease_status();
    sheet.flag(
        "read_lease_held",
        "1 if this node holds a read lease",
        leases.holders.contains(&status.node),
    );
    sheet.counters(
        "linearizable_reads",
        "Number of linearizable reads that this node has answered",
        [
            (label("path", "local"), leases.local_reads),
            (label("path", "quorum"), core.metrics.quorum_reads.get()),
        ],
    );
    sheet.counters(
        "read_lease_fallbacks",
        "Number of reads that began under a read lease and had to ask the leader",
        [(Labels::new(), leases.fallbacks)],
    );
}

fn peers(sheet: &mut Sheet, status: &ReplicaStatus) {
    let peers = || {
        let others = status.members.iter().filter(move |one| one.id != status.node);
        others.map(|one| (label("peer", one.id.0), one))
    };
    let heard =
        |member: &MemberStatus| member.last_contact_ms.is_some_and(|ms| ms < UNREACHABLE_MS);
    // What an unreachable node said last may have changed.
    let reachable = || peers().filter(move |(_, one)| heard(one));
    sheet.numbers(
        "peer_reachable",
        "1 if the peer has responded within ten seconds",
        None,
        peers().map(|(labels, one)| (labels, u64::from(heard(one)))),
    );
    sheet.numbers(
        "peer_sealed",
        "1 if the peer is sealed",
        None,
        reachable().filter_map(|(labels, one)| Some((labels, u64::from(one.sealed?)))),
    );
    sheet.numbers(
        "peer_quarantined",
        "1 if the peer is quarantined because it lost data",
        None,
        peers().map(|(labels, one)| (labels, u64::from(one.quarantined))),
    );
    sheet.numbers(
        "peer_disk_stalled",
        "1 if the peer reports that its disk is stalled",
        None,
        reachable().map(|(labels, one)| (labels, u64::from(one.disk_stalled))),
    );
    let newest = status.members.iter().filter_map(|one| one.last_index).max().unwrap_or(0);
    sheet.numbers(
        "peer_lag_entries",
        "Replication lag of the peer in log entries, as of its last response",
        None,
        peers().filter_map(|(labels, one)| Some((labels, newest - one.last_index?))),
    );
    sheet.seconds(
        "peer_round_trip",
        "Round-trip time to the peer",
        reachable().filter_map(|(labels, one)| Some((labels, seconds(one.rtt_us?) / 1000.0))),
    );
    let skew = |(labels, one): (Labels, &MemberStatus)| {
        let skew_ms = one.clock_skew_ms?;
        let size = seconds(skew_ms.unsigned_abs());
        Some((labels, if skew_ms < 0 { -size } else { size }))
    };
    sheet.seconds(
        "peer_clock_skew",
        "Clock skew: the peer's clock minus this node's",
        reachable().filter_map(skew),
    );
}

fn storage(sheet: &mut Sheet, barrier: &Barrier, status: &ReplicaStatus) {
    let replica = barrier.replica();
    let disks = replica.disks();
    let own = disks.iter().find(|(node, _)| *node == status.node);
    sheet.bytes(
        "disk_free",
        "Free space on the disk with this node's data",
        own.map(|(_, space)| space.free),
    );
    sheet.bytes(
        "disk_total",
        "Size of the disk with this node's data",
        own.map(|(_, space)| space.total),
    );
    sheet.flag(
        "storing_refused",
        "1 if secrets engines refuse new data because disks are full",
        !replica.full_disks().is_empty(),
    );
    let times = replica.disk_times();
    sheet.seconds(
        "disk_delay",
        "Duration of the slowest disk operation that is in progress or finished in the last 5 s",
        [
            (label("database", "log"), times.log.as_secs_f64()),
            (label("database", "state"), times.state.as_secs_f64()),
        ],
    );
    sheet.sync_times(
        "raft_log_sync",
        "Time to write and sync a batch of the Raft log",
        times.syncs,
    );
    let stored = replica.stored_bytes();
    sheet.bytes("raft_log", "Size of the Raft log", Some(stored.log));
    sheet.bytes("state", "Size of the stored state", Some(stored.state));
    let checks = replica.digest_checks();
    sheet.counters(
        "state_digest_checks",
        "Number of scans that compared this node's rows with its state digest",
        [
            (label("result", "match"), checks.matched),
            (label("result", "mismatch"), checks.mismatched),
        ],
    );
    let (hits, misses) = barrier.cache_counts();
    sheet.counters(
        "cache_lookups",
        "Number of lookups in the cache of decoded values",
        [(label("result", "hit"), hits), (label("result", "miss"), misses)],
    );
}

/// What happened to credentials. Mostly the leader's work.
fn secrets(sheet: &mut Sheet, barrier: &Barrier, accesses: &Accesses) {
    let tally = |event| barrier.tally(event);
    sheet.counters(
        "credentials_expired",
        "Number of tokens and leases that expired",
        [
            (label("credential", "token"), tally(Tally::TokenExpired)),
            (label("credential", "lease"), tally(Tally::LeaseExpired)),
        ],
    );
    sheet.counters(
        "rotations",
        "Number of attempts to rotate a credential in an external system",
        [
            (label("outcome", "ok"), tally(Tally::Rotated)),
            (label("outcome", "failed"), tally(Tally::RotationFailed)),
        ],
    );
    sheet.counters(
        "unusual_access",
        "Number of findings of unusual access to secrets on this node",
        [(Labels::new(), tally(Tally::UnusualAccess))],
    );
    sheet.counters(
        "unusual_access_left_out",
        "Number of reads that the detection of unusual access skipped because of overload",
        [(Labels::new(), accesses.left_out())],
    );
}

/// What the state says about backups and about expired items that wait for the leader.
struct Stored {
    /// The age in milliseconds of the oldest schedule's last snapshot, and the number of failing schedules.
    snapshots: Option<(u64, u64)>,
    archives: Vec<ArchiveHealth>,
    overdue_ms: u64,
}

impl Stored {
    fn read(txn: &mut Txn) -> Result<Self, TxnError> {
        let due_ms = holdfast_lease::next_ms(txn)?.unwrap_or(u64::MAX);
        Ok(Self {
            snapshots: schedule::health(txn)?,
            archives: archive_status::health(txn)?,
            overdue_ms: txn.now_ms().saturating_sub(due_ms),
        })
    }
}

fn stored(sheet: &mut Sheet, barrier: &Barrier) {
    let read = barrier
        .begin_local()
        .ok()
        .map(|mut txn| {
            let read = Stored::read(&mut txn);
            read.inspect_err(|error| tracing::error!(%error, "cannot read the state for metrics"))
        })
        .and_then(Result::ok);
    let snapshots = read.as_ref().and_then(|read| read.snapshots);
    sheet.seconds(
        "scheduled_snapshot_age",
        "Age of the newest scheduled snapshot; with several schedules, the oldest of these",
        snapshots.map(|(age_ms, _)| (Labels::new(), seconds(age_ms))),
    );
    sheet.number(
        "scheduled_snapshots_failing",
        "Number of schedules whose last snapshot failed",
        snapshots.map_or(0, |(_, failing)| failing),
    );
    let archives = read.iter().flat_map(|read| &read.archives);
    sheet.seconds(
        "continuous_backup_lag",
        "Age of the oldest change that a continuous backup cannot restore yet; only on the leader",
        archives
            .clone()
            .filter_map(|one| Some((label("schedule", &one.schedule), seconds(one.lag_ms?)))),
    );
    sheet.numbers(
        "continuous_backup_damaged",
        "1 if the leader has found a retained file of a continuous backup lost or damaged",
        None,
        archives.clone().map(|one| (label("schedule", &one.schedule), one.is_damaged.into())),
    );
    let help = "Number of times that a continuous backup could not continue, and began again with a new base snapshot";
    sheet.counters(
        "continuous_backup_gaps",
        help,
        archives.map(|one| (label("schedule", &one.schedule), one.gaps)),
    );
    sheet.seconds(
        "expiry_overdue",
        "How long the oldest expired item has waited for the leader to process it",
        read.map(|read| (Labels::new(), seconds(read.overdue_ms))),
    );
}

fn audit(sheet: &mut Sheet, devices: &Devices) {
    let devices = devices.states();
    let device = |of: fn(&holdfast_audit::DeviceState) -> u64| {
        devices.iter().map(move |one| (label("device", &one.accessor), of(one)))
    };
    sheet.counters(
        "audit_records",
        "Number of audit records that the device has stored on this node",
        device(|one| one.records),
    );
    sheet.counters(
        "audit_failures",
        "Number of audit records that the device could not store",
        device(|one| one.failures),
    );
    sheet.numbers(
        "audit_failing",
        "1 if the device fails to store or to send this node's records",
        None,
        device(|one| one.is_failing.into()),
    );
    sheet.numbers(
        "audit_waiting",
        "Size of the audit records that are queued for an external system",
        Some(Unit::Bytes),
        device(|one| one.waiting_bytes),
    );
}
