//! Autopilot: decides which membership change is due, such as promoting a node that has caught up,
//! or removing a replaced or dead one. Every node observes the others, so that a new leader knows
//! their history; only the leader acts.

use crate::plans::Plans;
use crate::status::member;
use holdfast_barrier::{Appended, FormatGate, Name, Stored, Txn, TxnError};
use holdfast_machine::{MemberChange, MemberStatus, ReplicaStatus};
use holdfast_types::{Class, NamespaceId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Fewest voters that automatic removals leave: with fewer, the next failure stops the cluster.
pub(crate) const MIN_QUORUM: u64 = 3;

/// Settings, as Vault's autopilot has them. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// Remove nodes that do not answer for `dead_after_ms`.
    pub(crate) cleanup_dead_servers: bool,
    pub(crate) dead_after_ms: u64,
    /// A node that does not answer for this long is unhealthy.
    pub(crate) contact_ms: u64,
    /// Entries that a healthy node may lack.
    pub(crate) trailing_logs_max: u64,
    /// Automatic removals leave at least this many voters.
    pub(crate) min_quorum: u64,
    /// How long a new node must be healthy before it gets a vote.
    pub(crate) stabilization_ms: u64,
    /// Inert: only read back.
    pub(crate) disable_upgrade_migration: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            cleanup_dead_servers: false,
            dead_after_ms: 24 * 60 * 60 * 1000,
            contact_ms: 10_000,
            trailing_logs_max: 1_000,
            min_quorum: 0,
            stabilization_ms: 3_000,
            disable_upgrade_migration: false,
        }
    }
}

impl Stored for Settings {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] =
        &[Appended { format: FormatGate::INERT_FIELDS, members: &["disable_upgrade_migration"] }];
}

fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("autopilot")
}

pub(crate) fn load(txn: &mut Txn) -> Result<Settings, TxnError> {
    let stored = txn.load::<Settings>(&name())?;
    Ok(stored.map_or_else(Settings::default, |stored| (*stored).clone()))
}

pub(crate) fn store(txn: &mut Txn, settings: &Settings) -> Result<(), TxnError> {
    txn.store(&name(), settings)
}

/// What this node has seen of a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seen {
    /// Since when it has been healthy without interruption.
    pub(crate) healthy_since: Option<Instant>,
    /// When it last answered as a working member.
    pub(crate) alive_at: Instant,
}

/// What this node has seen of all members.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observations(BTreeMap<NodeId, Seen>);

impl Observations {
    /// Takes in the current status.
    pub(crate) fn update(&mut self, status: &ReplicaStatus, settings: &Settings, now: Instant) {
        self.0.retain(|id, _| status.members.iter().any(|member| member.id == *id));
        for member in &status.members {
            let seen =
                self.0.entry(member.id).or_insert(Seen { healthy_since: None, alive_at: now });
            if let Some(ms) = member.last_contact_ms
                && !member.quarantined
                && let Some(at) = now.checked_sub(Duration::from_millis(ms))
            {
                seen.alive_at = seen.alive_at.max(at);
            }
            let is_healthy = is_healthy(status, member, settings);
            seen.healthy_since = is_healthy.then(|| seen.healthy_since.unwrap_or(now));
        }
    }

    pub(crate) fn of(&self, id: NodeId) -> Option<&Seen> {
        self.0.get(&id)
    }

    fn healthy_for(&self, id: NodeId, now: Instant) -> Option<Duration> {
        let since = self.of(id)?.healthy_since?;
        Some(now.saturating_duration_since(since))
    }
}

fn is_healthy(status: &ReplicaStatus, member: &MemberStatus, settings: &Settings) -> bool {
    let answers = member.last_contact_ms.is_some_and(|ms| ms <= settings.contact_ms);
    let last = member.last_index.unwrap_or(0);
    answers
        && !member.quarantined
        && !member.disk_stalled
        && last > 0
        && last.saturating_add(settings.trailing_logs_max) >= status.committed
}

/// The next change, if one is due.
pub(crate) fn next(
    status: &ReplicaStatus,
    seen: &Observations,
    settings: &Settings,
    plans: &Plans,
    now: Instant,
) -> Option<MemberChange> {
    let stabilization = Duration::from_millis(settings.stabilization_ms);
    let is_stable = |member: &&MemberStatus| {
        let healthy_for = seen.healthy_for(member.id, now);
        healthy_for.is_some_and(|healthy_for| healthy_for >= stabilization)
    };
    let mut learners = status.members.iter().filter(|member| !member.voter);
    let caught_up = learners.find(|member| !plans.of(member.id.0).standby && is_stable(member));
    if let Some(member) = caught_up {
        return Some(MemberChange::Promote(member.id));
    }
    // A node is removed only after the new one has taken its place.
    let in_place = status
        .members
        .iter()
        .filter(|member| (member.voter || plans.of(member.id.0).standby) && is_stable(member));
    let replaced = in_place
        .filter_map(|member| plans.of(member.id.0).replaces)
        .map(NodeId)
        .find(|id| member(status, *id).is_some());
    replaced.or_else(|| dead(status, seen, settings, now)).map(MemberChange::Remove)
}

/// A node that has been dead for long enough and is not needed for the quorum.
fn dead(
    status: &ReplicaStatus,
    seen: &Observations,
    settings: &Settings,
    now: Instant,
) -> Option<NodeId> {
    if !settings.cleanup_dead_servers {
        return None;
    }
    let dead_after = Duration::from_millis(settings.dead_after_ms);
    let voters: Vec<NodeId> =
        status.members.iter().filter(|member| member.voter).map(|member| member.id).collect();
    let healthy = voters.iter().filter(|id| seen.healthy_for(**id, now).is_some()).count();
    let rest = voters.len().saturating_sub(1);
    let min_quorum = settings.min_quorum.max(MIN_QUORUM);
    let may_lose_a_voter = rest as u64 >= min_quorum && healthy > rest / 2;
    let is_dead = |member: &&MemberStatus| {
        let silent_for =
            seen.of(member.id).map(|seen| now.saturating_duration_since(seen.alive_at));
        member.id != status.node && silent_for.is_some_and(|time| time >= dead_after)
    };
    let mut members = status.members.iter();
    let dead = members.find(|member| is_dead(member) && (!member.voter || may_lose_a_voter));
    dead.map(|member| member.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plans::Plan;
    use holdfast_machine::Role;

    const SECOND: Duration = Duration::from_secs(1);

    /// Members 1 to `voters`, then one learner with the next id if `learner` is set.
    fn status(voters: u64, learner: bool) -> ReplicaStatus {
        let member = |id| MemberStatus {
            id: NodeId(id),
            peer_addr: String::new(),
            api_addr: String::new(),
            region: String::new(),
            zone: String::new(),
            voter: id <= voters,
            sealed: Some(false),
            quarantined: false,
            disk_stalled: false,
            version: String::new(),
            commit: String::new(),
            newest_format: None,
            last_index: Some(5_000),
            last_contact_ms: Some(0),
            matched: None,
            rtt_us: None,
            clock_skew_ms: None,
            view: None,
        };
        ReplicaStatus {
            node: NodeId(1),
            role: Role::Leader,
            leader: Some(NodeId(1)),
            term: 1,
            last_index: 5_000,
            committed: 5_000,
            applied: 5_000,
            quorum_age_ms: Some(0),
            members: (1..=voters + u64::from(learner)).map(member).collect(),
            troubles: [].into(),
        }
    }

    struct Leader {
        settings: Settings,
        plans: Plans,
        seen: Observations,
        now: Instant,
    }

    impl Leader {
        fn new() -> Self {
            Self {
                settings: Settings::default(),
                plans: Plans::default(),
                seen: Observations::default(),
                now: Instant::now(),
            }
        }

        /// The change that is due after this time with this status.
        fn after(&mut self, time: Duration, status: &ReplicaStatus) -> Option<MemberChange> {
            self.now += time;
            self.seen.update(status, &self.settings, self.now);
            next(status, &self.seen, &self.settings, &self.plans, self.now)
        }
    }

    #[test]
    fn configured_non_voter_gets_no_vote() {
        let (mut leader, status) = (Leader::new(), status(3, true));
        leader.plans.keep_without_vote(&[4]);
        assert_eq!(leader.after(SECOND, &status), None);
        assert_eq!(leader.after(60 * SECOND, &status), None);
    }

    #[test]
    fn stable_learner_gets_a_vote() {
        let mut leader = Leader::new();
        let promote = Some(MemberChange::Promote(NodeId(4)));
        let grown = status(3, true);
        assert_eq!(leader.after(SECOND, &grown), None);
        assert_eq!(leader.after(2 * SECOND, &grown), None);
        let mut behind = grown.clone();
        behind.members[3].last_index = Some(3_999);
        assert_eq!(leader.after(SECOND, &behind), None, "it lacks entries");
        assert_eq!(leader.after(SECOND, &grown), None, "the time starts again");
        assert_eq!(leader.after(3 * SECOND, &grown), promote);
        let plan = Plan { standby: true, replaces: None };
        leader.plans.set(4, plan);
        assert_eq!(leader.after(SECOND, &grown), None);
    }

    #[test]
    fn node_is_removed_after_its_replacement_has_a_vote() {
        let mut leader = Leader::new();
        let plan = Plan { standby: false, replaces: Some(2) };
        leader.plans.set(4, plan);
        leader.after(SECOND, &status(3, true));
        let due = leader.after(3 * SECOND, &status(3, true));
        assert_eq!(due, Some(MemberChange::Promote(NodeId(4))));
        let mut voters = status(4, false);
        let due = leader.after(SECOND, &voters);
        assert_eq!(due, Some(MemberChange::Remove(NodeId(2))));
        voters.members.remove(1);
        assert_eq!(leader.after(SECOND, &voters), None);
    }

    #[test]
    fn dead_nodes_are_removed_only_above_the_minimum() {
        let day = Duration::from_secs(24 * 60 * 60);
        let silent = |voters: u64, ids: &[usize]| {
            let mut status = status(voters, false);
            for id in ids {
                status.members[id - 1].last_contact_ms = None;
            }
            status
        };
        let due = |settings: &Settings, voters: u64, ids: &[usize]| {
            let mut leader = Leader::new();
            leader.settings = settings.clone();
            leader.after(SECOND, &silent(voters, &[]));
            assert_eq!(leader.after(day / 2, &silent(voters, ids)), None);
            leader.after(day, &silent(voters, ids))
        };
        let mut settings = Settings::default();
        assert_eq!(due(&settings, 5, &[5]), None, "off by default");
        settings.cleanup_dead_servers = true;
        let remove = |id| Some(MemberChange::Remove(NodeId(id)));
        assert_eq!(due(&settings, 4, &[4]), remove(4));
        assert_eq!(due(&settings, 3, &[3]), None);
        assert_eq!(due(&settings, 5, &[4, 5]), remove(4));
        assert_eq!(due(&settings, 5, &[3, 4, 5]), None, "no quorum would be left");
        settings.min_quorum = 4;
        assert_eq!(due(&settings, 4, &[4]), None);
        let mut quarantined = status(5, false);
        quarantined.members[4].quarantined = true;
        let mut leader = Leader::new();
        leader.settings = settings;
        leader.after(SECOND, &quarantined);
        assert_eq!(leader.after(day, &quarantined), remove(5));
    }
}
