//! The health model: which losses leave a connected, working quorum and a node that serves requests.
//!
//! The model errs in one direction only. What is not known to work is not relied on, and what is not known to be down may
//! still win an election. The simulator's checker `can-stop` judges it.

use holdfast_wire::{DiskLevel, HaMember};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A node or a link is down after this time without a response. Nodes ping each other every second.
pub const SILENT_MS: u64 = 5_000;
/// Clock skew in milliseconds from which a node cannot lead.
pub(crate) const CLOCK_SERIOUS_MS: u64 = 5_000;
/// Maximum lag in log entries of a member that does not report its staleness.
const LAG_MAX: u64 = 10_000;
/// Maximum number of different losses of one size that are tried. Beyond it, the failure tolerance is a lower bound.
const LOSSES_MAX: usize = 512;

/// Why a member does not do all of its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeFault {
    Unreachable,
    Quarantined,
    DiskStalled,
    DiskFull,
    ClockWrong,
    Behind,
    Sealed,
    AuditFailing,
}

impl NodeFault {
    /// For a table.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::Quarantined => "quarantined",
            Self::DiskStalled => "disk stalled",
            Self::DiskFull => "disk full",
            Self::ClockWrong => "clock wrong",
            Self::Behind => "behind",
            Self::Sealed => "sealed",
            Self::AuditFailing => "audit failing",
        }
    }

    /// What the operator does about it.
    #[must_use]
    pub fn remedy(self, id: u64) -> String {
        let replace = format!("holdfast operator members replace {id}");
        match self {
            Self::Unreachable => format!("start it, repair its network, or {replace}"),
            Self::Quarantined => replace,
            Self::DiskStalled => format!("check its disk; if it does not recover: {replace}"),
            Self::DiskFull => {
                "enlarge the disk, or delete old audit files, snapshots and secrets".into()
            }
            Self::ClockWrong => "chronyc makestep, on this node".into(),
            Self::Behind => {
                "check its disk and its network to the leader, if it does not catch up".into()
            }
            Self::Sealed => "holdfast operator unseal".into(),
            Self::AuditFailing => "see the log of this node; it recovers when a device does".into(),
        }
    }
}

/// Completes "node 3 …".
impl fmt::Display for NodeFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiskStalled => f.write_str("has a stalled disk"),
            Self::DiskFull => f.write_str("has a full disk"),
            Self::ClockWrong => f.write_str("has a wrong clock"),
            Self::AuditFailing => f.write_str("cannot write audit records"),
            other => write!(f, "is {}", other.label()),
        }
    }
}

/// Whether some nodes can be stopped together.
#[derive(Debug, Serialize)]
pub struct StopVerdict {
    pub can_stop: bool,
    /// Why not.
    pub reason: Option<String>,
}

/// What is missing after a loss.
enum Shortfall {
    Leader,
    Voters(u32),
    Links,
    Server,
    /// The member at this position could be elected, and would not reach what it needs.
    BadLeader(usize),
    /// The same, and it could not run a plugin that the leader runs.
    Plugin(usize),
}

/// A bit for each position in the list of members.
type MemberSet = u64;

fn positions(set: MemberSet) -> impl Iterator<Item = usize> {
    (0..MemberSet::BITS as usize).filter(move |at| set >> at & 1 == 1)
}

/// Whether the member's last response is recent, so that its other fields are current.
#[must_use]
pub fn answers(member: &HaMember) -> bool {
    member.last_contact_ms.is_some_and(|ms| ms < SILENT_MS)
}

/// How far a member's clock is ahead of the median of the clocks, in milliseconds. The member's own field compares it
/// with the answering node, whose clock may be the wrong one.
#[must_use]
pub fn clock_error_ms(members: &[HaMember], member: &HaMember) -> i64 {
    let mut skews: Vec<i64> =
        members.iter().filter(|one| answers(one)).map(|one| one.clock_skew_ms).collect();
    skews.sort_unstable();
    let median = match skews.len() {
        count @ 3.. if answers(member) => 0.clamp(skews[(count - 1) / 2], skews[count / 2]),
        _ => 0,
    };
    member.clock_skew_ms.saturating_sub(median)
}

/// Whether a link works, if one of its ends says. A ping tests both directions.
fn link(one: &HaMember, other: &HaMember) -> Option<bool> {
    let hears = |from: &HaMember, to: &HaMember| {
        let view = from.view.as_ref().filter(|_| answers(from))?;
        Some((view.peer_contact_ms.get(&to.node_id)).is_some_and(|ms| *ms < SILENT_MS))
    };
    if one.node_id == other.node_id {
        return Some(true);
    }
    hears(one, other).into_iter().chain(hears(other, one)).min()
}

/// The health of a cluster, from the views of all members.
pub struct ClusterHealth<'a> {
    members: &'a [HaMember],
    /// For each member, those to which its link is known to work, and those to which it may. Both include itself.
    links: Vec<(MemberSet, MemberSet)>,
    leader: MemberSet,
    quorum: u32,
    /// Voters that may vote and answer heartbeats.
    electors: MemberSet,
    /// Voters that store entries in time, and can lead.
    working: MemberSet,
    serving: MemberSet,
    /// Those that could not run the plugin of a mount. Empty if the leader cannot either, because then nothing is left to lose.
    lacking: MemberSet,
}

impl<'a> ClusterHealth<'a> {
    #[must_use]
    pub fn of(members: &'a [HaMember]) -> Self {
        let voters = members.iter().filter(|one| one.voter).count();
        let mut health = Self {
            members,
            links: Vec::new(),
            leader: 0,
            quorum: u32::try_from(voters / 2 + 1).unwrap_or(u32::MAX),
            electors: 0,
            working: 0,
            serving: 0,
            lacking: 0,
        };
        health.leader = health.select(|one| one.active_node && answers(one));
        health.electors = health.select(|one| one.voter && !(one.quarantined && answers(one)));
        health.serving = health.select(|one| health.fault(one).is_none());
        health.working = health.select(|one| one.voter && health.replicates(one));
        let lacking = health
            .select(|one| one.view.as_ref().is_some_and(|view| view.lacks_plugin == Some(true)));
        health.lacking = if lacking & health.leader == 0 { lacking } else { 0 };
        for one in members {
            let known = health.select(|other| link(one, other) == Some(true));
            let possible = health.select(|other| link(one, other) != Some(false));
            health.links.push((known, possible));
        }
        health
    }

    /// Takes the links for working that neither end reports, because both run 0.3.0 or older.
    #[must_use]
    pub fn assuming_unreported_links(mut self) -> Self {
        for (known, possible) in &mut self.links {
            *known = *possible;
        }
        self
    }

    /// A cluster has at most 31 members. Any beyond the bits of a set count for the quorum's size only.
    fn select(&self, wanted: impl Fn(&HaMember) -> bool) -> MemberSet {
        let all = self.members.iter().zip(0..MemberSet::BITS);
        all.filter(|(one, _)| wanted(one)).map(|(_, at)| 1 << at).sum()
    }

    fn replicates(&self, member: &HaMember) -> bool {
        matches!(self.fault(member), None | Some(NodeFault::Sealed | NodeFault::AuditFailing))
    }

    /// The worst fault of a member.
    #[must_use]
    pub fn fault(&self, member: &HaMember) -> Option<NodeFault> {
        let view = member.view.as_ref();
        let newest = self.members.iter().filter_map(|one| one.last_index).max();
        let is_behind = match view {
            Some(view) => view.staleness_ms.is_none_or(|ms| ms >= SILENT_MS),
            None => member.last_index.map(|own| own.saturating_add(LAG_MAX)) < newest,
        };
        [
            (!answers(member), NodeFault::Unreachable),
            (member.quarantined, NodeFault::Quarantined),
            (member.disk_stalled == Some(true), NodeFault::DiskStalled),
            (member.disk_room == Some(DiskLevel::Full), NodeFault::DiskFull),
            (view.is_some_and(|view| view.clock_wrong), NodeFault::ClockWrong),
            // Without a leader, every state is stale.
            (is_behind && self.leader != 0, NodeFault::Behind),
            (member.sealed != Some(false), NodeFault::Sealed),
            (view.is_some_and(|view| view.audit_failing), NodeFault::AuditFailing),
        ]
        .into_iter()
        .find_map(|(holds, fault)| holds.then_some(fault))
    }

    /// Whether a member has no fault, has replaced its predecessor, and reaches each voter that any member hears. If that
    /// holds for all of three or more voters, each of them can be stopped.
    #[must_use]
    pub fn does_its_part(&self, id: u64) -> bool {
        let Some(own) = self.members.iter().find(|one| one.node_id == id) else {
            return false;
        };
        let is_heard = |other: &HaMember| {
            let contact =
                |one: &HaMember| one.view.as_ref()?.peer_contact_ms.get(&other.node_id).copied();
            let mut contacts = self.members.iter().filter(|one| answers(one)).filter_map(contact);
            contacts.any(|ms| ms < SILENT_MS)
        };
        let is_obstacle = |other: &HaMember| {
            other.api_address == own.api_address
                || other.voter && is_heard(other) && link(own, other) == Some(false)
        };
        self.fault(own).is_none()
            && !self.members.iter().filter(|one| one.node_id != id).any(is_obstacle)
    }

    /// The pairs of running members that cannot reach each other. Two non-voters need no link.
    #[must_use]
    pub fn broken_links(&self) -> Vec<(u64, u64)> {
        self.links_that_are(Some(false))
    }

    /// The pairs of which neither reports its links.
    #[must_use]
    pub fn unreported_links(&self) -> Vec<(u64, u64)> {
        self.links_that_are(None)
    }

    fn links_that_are(&self, state: Option<bool>) -> Vec<(u64, u64)> {
        let running = || self.members.iter().filter(|one| answers(one) && !one.quarantined);
        running()
            .flat_map(|one| running().map(move |other| (one, other)))
            .filter(|(one, other)| one.node_id < other.node_id && (one.voter || other.voter))
            .filter(|(one, other)| link(one, other) == state)
            .map(|(one, other)| (one.node_id, other.node_id))
            .collect()
    }

    /// Whether everything that counts as working was observed within this time. Otherwise a node that was just stopped may
    /// still count.
    #[must_use]
    pub fn is_observed_within(&self, ms: u64) -> bool {
        self.members.iter().filter(|one| answers(one)).all(|one| {
            let ages = (one.view.iter())
                .flat_map(|view| view.peer_contact_ms.values().chain(&view.staleness_ms));
            let oldest = ages.filter(|age| **age < SILENT_MS).max().unwrap_or(&0);
            one.last_contact_ms.is_some_and(|age| age + oldest < ms)
        })
    }

    /// Whether `size` of these members all reach each other.
    fn has_clique(&self, set: MemberSet, size: u32) -> bool {
        set.count_ones() >= size
            && positions(set).find(|at| set & !self.links[*at].0 != 0).is_none_or(|at| {
                self.has_clique(set & !(1 << at), size)
                    || self.has_clique(set & self.links[at].0, size)
            })
    }

    fn shortfall(&self, lost: MemberSet) -> Option<Shortfall> {
        let (working, serving) = (self.working & !lost, self.serving & !lost);
        let is_quorum = |set: MemberSet| set.count_ones() >= self.quorum;
        // Requests are forwarded to the leader directly.
        let leads_well = |at: usize| {
            let (reached, _) = self.links[at];
            is_quorum(reached & working) && reached & serving != 0
        };
        if self.leader == 0 {
            return Some(Shortfall::Leader);
        } else if !is_quorum(working) {
            return Some(Shortfall::Voters(working.count_ones()));
        } else if serving == 0 {
            return Some(Shortfall::Server);
        } else if positions(self.leader & working & serving).any(leads_well) {
            return None;
        }
        // One voter that reaches a quorum is not enough for an election: a neighbor with a longer log refuses it its vote.
        if !self.has_clique(working, self.quorum) {
            return Some(Shortfall::Links);
        }
        // Heartbeats need no disk, so a leader that cannot commit can stay.
        let electors = self.electors & !lost;
        let mut electable =
            positions(electors).filter(|at| is_quorum(self.links[*at].1 & electors));
        electable.find_map(|at| match leads_well(at) {
            true => (self.lacking >> at & 1 == 1).then_some(Shortfall::Plugin(at)),
            false => Some(Shortfall::BadLeader(at)),
        })
    }

    /// Whether writes go on without these nodes.
    #[must_use]
    pub fn without(&self, nodes: &[u64]) -> StopVerdict {
        let shortfall = self.shortfall(self.select(|one| nodes.contains(&one.node_id)));
        let reason = shortfall.map(|shortfall| {
            let what = match shortfall {
                Shortfall::Leader => "no leader is known".to_owned(),
                Shortfall::Voters(left) => {
                    format!("the quorum is {}, but {left} of the voters would work", self.quorum)
                }
                Shortfall::Links => "no quorum of voters would be known to reach each other".to_owned(),
                Shortfall::Server => "no node would serve requests".to_owned(),
                Shortfall::Plugin(at) => format!(
                    "node {} could become the leader, but cannot run the plugin of a mount; `holdfast operator check` says why",
                    self.members[at].node_id
                ),
                Shortfall::BadLeader(at) => format!(
                    "node {} could lead without reaching a working quorum and a node that serves requests",
                    self.members[at].node_id
                ),
            };
            let is_about_votes = matches!(shortfall, Shortfall::Voters(_) | Shortfall::Links);
            match self.problems(nodes, is_about_votes).join("; ") {
                causes if causes.is_empty() => what,
                causes => format!("{what} ({causes})"),
            }
        });
        StopVerdict { can_stop: reason.is_none(), reason }
    }

    /// What is wrong or unknown among the other members.
    fn problems(&self, except: &[u64], is_about_votes: bool) -> Vec<String> {
        let others = self
            .members
            .iter()
            .filter(|one| !except.contains(&one.node_id))
            .filter(|one| !is_about_votes || one.voter && !self.replicates(one));
        let fault = |one: &HaMember| Some(format!("node {} {}", one.node_id, self.fault(one)?));
        let mut problems: Vec<String> = others.filter_map(fault).collect();
        for (links, what) in [
            (self.broken_links(), "cannot reach each other"),
            (self.unreported_links(), "do not report their link"),
        ] {
            let remaining = links
                .iter()
                .filter(|(one, other)| !except.contains(one) && !except.contains(other));
            problems
                .extend(remaining.map(|(one, other)| format!("nodes {one} and {other} {what}")));
        }
        problems
    }

    /// The verdict for each named region.
    #[must_use]
    pub fn regions(&self) -> BTreeMap<&'a str, StopVerdict> {
        let mut regions = BTreeMap::<_, Vec<u64>>::new();
        for one in self.members.iter().filter(|one| !one.region.is_empty()) {
            regions.entry(one.region.as_str()).or_default().push(one.node_id);
        }
        regions.into_iter().map(|(name, nodes)| (name, self.without(&nodes))).collect()
    }

    /// How many nodes can fail, whichever they are.
    #[must_use]
    pub fn failure_tolerance(&self) -> u64 {
        // Members with the same traits are interchangeable, so only the first of them that is left needs to be tried.
        let sets = [self.leader, self.electors, self.working, self.serving, self.lacking];
        let traits = |at: usize| (self.links[at], sets.map(|set| set >> at & 1));
        let (mut losses, mut tolerance) = (BTreeSet::from([0]), 0);
        loop {
            let mut larger = BTreeSet::new();
            for lost in losses {
                let mut tried = BTreeSet::new();
                let left = positions((self.electors | self.serving) & !lost);
                larger.extend(left.filter(|at| tried.insert(traits(*at))).map(|at| lost | 1 << at));
            }
            if !(1..=LOSSES_MAX).contains(&larger.len())
                || larger.iter().chain(&[0]).any(|lost| self.shortfall(*lost).is_some())
            {
                return tolerance;
            }
            (losses, tolerance) = (larger, tolerance + 1);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use holdfast_wire::MemberView;

    #[test]
    fn member_does_its_part_unless_it_lowers_the_failure_tolerance() {
        let doing = |change: &dyn Fn(&mut Vec<HaMember>)| {
            let mut members = voters(4);
            members.iter_mut().for_each(|one| one.api_address = one.node_id.to_string());
            change(&mut members);
            let health = ClusterHealth::of(&members);
            (1..=4).filter(|id| health.does_its_part(*id)).collect::<Vec<_>>()
        };
        let cut = |member: &mut HaMember, peer| {
            member.view.as_mut().unwrap().peer_contact_ms.remove(&peer)
        };
        let stop = |members: &mut Vec<HaMember>| {
            members[3].last_contact_ms = None;
            members.iter_mut().for_each(|one| _ = cut(one, 4));
        };
        assert_eq!(doing(&|_| ()), [1, 2, 3, 4]);
        assert_eq!(doing(&stop), [1, 2, 3]);
        assert_eq!(doing(&|members| _ = cut(&mut members[1], 3)), [1, 4]);
        assert_eq!(doing(&|members| members[1].sealed = Some(true)), [1, 3, 4]);
        let replace = |members: &mut Vec<HaMember>| {
            stop(members);
            members[2].api_address = "4".to_owned();
        };
        assert_eq!(doing(&replace), [1, 2]);
    }

    /// Healthy voters. Node 1 leads.
    pub(crate) fn voters(count: u64) -> Vec<HaMember> {
        let voter = |node_id| HaMember {
            node_id,
            api_address: String::new(),
            active_node: node_id == 1,
            voter: true,
            region: format!("r{}", node_id % 2),
            redundancy_zone: String::new(),
            sealed: Some(false),
            quarantined: false,
            disk_stalled: Some(false),
            last_contact_ms: Some(400),
            last_index: Some(9),
            clock_skew_ms: 0,
            disk_free_bytes: None,
            disk_room: None,
            view: Some(MemberView {
                peer_contact_ms: (1..=count).map(|peer| (peer, 500)).collect(),
                staleness_ms: Some(100),
                clock_wrong: false,
                audit_failing: false,
                lacks_plugin: Some(false),
            }),
        };
        (1..=count).map(voter).collect()
    }

    #[test]
    fn wrong_clock_is_blamed_whichever_node_answers() {
        for errors in [&[9_000, 0, 0][..], &[0, -700, 0, 0], &[0, 0, 0, 800, 900]] {
            for own in errors {
                let mut members = voters(errors.len() as u64);
                for (member, error) in members.iter_mut().zip(errors) {
                    member.clock_skew_ms = error - own;
                }
                let found: Vec<_> =
                    members.iter().map(|one| clock_error_ms(&members, one)).collect();
                assert_eq!(found, errors);
            }
        }
    }

    fn view(member: &mut HaMember) -> &mut MemberView {
        member.view.as_mut().unwrap()
    }

    fn cut(members: &mut [HaMember], links: &[(usize, u64)]) {
        for (from, to) in links {
            view(&mut members[from - 1]).peer_contact_ms.remove(to);
        }
    }

    /// The nodes that can be stopped, and the failure tolerance.
    fn judged(members: &[HaMember]) -> (Vec<u64>, u64) {
        let health = ClusterHealth::of(members);
        let ids = members.iter().map(|one| one.node_id);
        (ids.filter(|id| health.without(&[*id]).can_stop).collect(), health.failure_tolerance())
    }

    #[test]
    fn healthy_cluster_tolerates_a_minority() {
        for count in 0..=31 {
            assert_eq!(judged(&voters(count)).1, count.saturating_sub(1) / 2);
        }
        let members = voters(3);
        let regions = ClusterHealth::of(&members).regions();
        assert!(regions["r0"].can_stop && !regions["r1"].can_stop);
    }

    #[test]
    fn only_the_faulty_one_of_three_voters_can_be_stopped() {
        let faults: [fn(&mut HaMember); 7] = [
            |one| one.last_contact_ms = None,
            |one| one.last_contact_ms = Some(SILENT_MS),
            |one| one.quarantined = true,
            |one| one.disk_stalled = Some(true),
            |one| one.disk_room = Some(DiskLevel::Full),
            |one| view(one).clock_wrong = true,
            |one| view(one).staleness_ms = Some(SILENT_MS),
        ];
        for fault in faults {
            let mut members = voters(3);
            fault(&mut members[2]);
            assert_eq!(judged(&members), (vec![3], 0), "{:?}", members[2]);
        }
    }

    #[test]
    fn last_node_that_serves_cannot_be_stopped() {
        let mut members = voters(3);
        members[1].sealed = Some(true);
        assert_eq!(judged(&members), (vec![1, 2, 3], 1));
        view(&mut members[2]).audit_failing = true;
        assert_eq!(judged(&members), (vec![2, 3], 0));
    }

    #[test]
    fn leader_cannot_be_stopped_while_a_successor_lacks_its_plugin() {
        let mut members = voters(3);
        view(&mut members[2]).lacks_plugin = Some(true);
        assert_eq!(judged(&members), (vec![2, 3], 0));
        // Otherwise no restart could bring the plugin to the nodes.
        view(&mut members[0]).lacks_plugin = Some(true);
        assert_eq!(judged(&members), (vec![1, 2, 3], 1));
    }

    #[test]
    fn election_needs_a_quorum_in_which_all_reach_each_other() {
        let mut members = voters(5);
        cut(&mut members, &[(3, 4)]);
        assert_eq!(judged(&members).1, 1);
        // Node 2 still reaches all.
        cut(&mut members, &[(3, 5), (4, 5)]);
        assert_eq!(judged(&members), (vec![2, 3, 4, 5], 0));
    }

    #[test]
    fn every_possible_leader_must_reach_a_node_that_serves() {
        let mut members = voters(5);
        members[1..4].iter_mut().for_each(|one| one.sealed = Some(true));
        cut(&mut members, &[(2, 5)]);
        let reason = ClusterHealth::of(&members).without(&[1]).reason.unwrap();
        assert!(reason.starts_with("node 2 could lead"), "{reason}");
    }

    #[test]
    fn link_between_older_nodes_is_unknown() {
        let mut members = voters(3);
        (members[1].view, members[2].view) = (None, None);
        assert_eq!(judged(&members), (vec![2, 3], 0));
        let health = ClusterHealth::of(&members).assuming_unreported_links();
        assert_eq!(health.failure_tolerance(), 1);
    }

    #[test]
    fn age_of_a_link_includes_that_of_its_report() {
        let members = voters(3);
        let health = ClusterHealth::of(&members);
        assert!(!health.is_observed_within(900) && health.is_observed_within(901));
    }
}
