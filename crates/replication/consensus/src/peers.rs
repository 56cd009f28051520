//! The last answer of each peer to a ping.

use crate::codec;
use crate::disk_stall;
use crate::member::MemberInfo;
use crate::raft_types::LogId;
use crate::timing::millis;
use holdfast_machine::{DiskSpace, OwnView};
use holdfast_proto::peer::v1 as pb;
use holdfast_types::StoreId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// One peer by its last answer.
#[derive(Clone)]
pub(crate) struct PeerView {
    /// When the answer arrived.
    pub(crate) answered_at: Instant,
    /// Smoothed round-trip time.
    pub(crate) rtt: Duration,
    /// Its clock when the answer arrived, milliseconds since the Unix epoch.
    pub(crate) clock_ms: u64,
    pub(crate) store_id: StoreId,
    pub(crate) info: MemberInfo,
    pub(crate) version: String,
    pub(crate) commit: String,
    /// The newest format of the state that its software supports.
    pub(crate) newest_format: u32,
    /// Its software accepts several proposals in one message.
    accepts_batches: bool,
    pub(crate) pristine: bool,
    /// It has data and is not quarantined or stopped.
    pub(crate) in_service: bool,
    /// Its term and its last log entry.
    pub(crate) term: u64,
    pub(crate) last: Option<LogId>,
    /// It is unsealed. False for older versions, which do not report it.
    pub(crate) unsealed: bool,
    pub(crate) quarantined: bool,
    pub(crate) holds_read_lease: bool,
    /// Space of its disk; `None` for older versions.
    pub(crate) disk: Option<DiskSpace>,
    /// See [`crate::disk_stall::own_delay`]; `None` for older versions.
    disk_delay: Option<Duration>,
    /// Last index in its log; 0 if it does not take part in Raft.
    pub(crate) last_index: u64,
    /// The leader it follows.
    pub(crate) leader: Option<u64>,
    /// It does not know this node as a member, so it may not know which data directory this node's id belongs to.
    pub(crate) does_not_know_us: bool,
    /// It has applied all records of data directories that are in its log.
    pub(crate) has_all_records: bool,
    pub(crate) checkpoints: Vec<pb::Checkpoint>,
    pub(crate) own_view: Option<OwnView>,
}

/// All peers that have answered.
#[derive(Default)]
pub(crate) struct Peers {
    views: Mutex<BTreeMap<u64, PeerView>>,
}

/// The answer to a ping, with what was measured.
pub(crate) struct PingReply {
    pub(crate) pong: pb::PingResponse,
    pub(crate) store_id: StoreId,
    pub(crate) round_trip: Duration,
}

impl PeerView {
    pub(crate) fn is_disk_stalled(&self) -> bool {
        self.disk_delay.is_some_and(disk_stall::is_stall)
    }

    /// The peer's clock at `now` minus `wall_ms`, this node's clock at `now`, in milliseconds. The peer's clock is
    /// extrapolated with this node's monotonic clock, so a jump of this node's wall clock shows at once.
    pub(crate) fn skew_ms(&self, wall_ms: u64, now: Instant) -> i64 {
        let since = millis(now.saturating_duration_since(self.answered_at));
        difference(self.clock_ms.saturating_add(since), wall_ms)
    }
}

impl Peers {
    /// Stores an answer.
    pub(crate) fn update(&self, node: u64, reply: &PingReply) {
        let PingReply { pong, store_id, round_trip } = reply;
        let mut views = self.views.lock();
        let before = views.get(&node);
        let rtt = before.map_or(*round_trip, |view| (view.rtt * 3 + *round_trip) / 4);
        let info = pong.member.as_ref().map(|member| codec::to_member(member).1);
        // Only answers to thorough pings have checkpoints.
        let checkpoints = match before {
            Some(view) if pong.checkpoints.is_empty() => view.checkpoints.clone(),
            _ => pong.checkpoints.clone(),
        };
        let view = PeerView {
            answered_at: Instant::now(),
            rtt,
            clock_ms: pong.wall_ms.saturating_add(millis(*round_trip / 2)),
            store_id: *store_id,
            info: info.unwrap_or_default(),
            version: pong.software_version.clone(),
            commit: pong.software_commit.clone(),
            newest_format: pong.newest_format,
            accepts_batches: pong.accepts_batches,
            pristine: pong.phase() == pb::ping_response::Phase::Pristine,
            in_service: pong.phase() == pb::ping_response::Phase::Member,
            term: pong.term,
            last: codec::to_log_id_opt(pong.last.as_ref()).ok().flatten(),
            unsealed: pong.unsealed,
            holds_read_lease: pong.holds_read_lease,
            quarantined: pong.phase() == pb::ping_response::Phase::Quarantined,
            disk: (pong.disk_total > 0)
                .then_some(DiskSpace { free: pong.disk_free, total: pong.disk_total }),
            disk_delay: pong.disk_delay_ms.map(Duration::from_millis),
            last_index: pong.last_index,
            leader: Some(pong.leader).filter(|id| *id != 0),
            does_not_know_us: pong.you_are_unknown,
            has_all_records: pong.known_stores_complete,
            checkpoints,
            own_view: pong.view.as_ref().map(codec::to_own_view),
        };
        views.insert(node, view);
    }

    /// Stores the addresses and labels that a peer sent with its own ping.
    pub(crate) fn update_info(&self, node: u64, info: MemberInfo) {
        if let Some(view) = self.views.lock().get_mut(&node) {
            view.info = info;
        }
    }

    pub(crate) fn get(&self, node: u64) -> Option<PeerView> {
        self.views.lock().get(&node).cloned()
    }

    /// Whether a peer is known to accept several proposals in one message.
    pub(crate) fn accepts_batches(&self, node: u64) -> bool {
        let views = self.views.lock();
        views.get(&node).is_some_and(|view| view.accepts_batches)
    }

    /// The delay of a peer's disk, if it reports one.
    pub(crate) fn disk_delay(&self, node: u64) -> Option<Duration> {
        self.views.lock().get(&node)?.disk_delay
    }

    /// Milliseconds since each peer's last answer.
    pub(crate) fn contact_ms(&self) -> BTreeMap<u64, u64> {
        let views = self.views.lock();
        views.iter().map(|(id, view)| (*id, millis(view.answered_at.elapsed()))).collect()
    }

    pub(crate) fn all(&self) -> BTreeMap<u64, PeerView> {
        self.views.lock().clone()
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain(&self, keep: impl Fn(u64) -> bool) {
        self.views.lock().retain(|node, _| keep(*node));
    }
}

/// `theirs - ours`, clamped.
fn difference(theirs: u64, ours: u64) -> i64 {
    i64::try_from(i128::from(theirs) - i128::from(ours)).unwrap_or(if theirs > ours {
        i64::MAX
    } else {
        i64::MIN
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn difference_is_clamped() {
        assert_eq!(difference(5, 7), -2);
        assert_eq!(difference(u64::MAX, 0), i64::MAX);
        assert_eq!(difference(0, u64::MAX), i64::MIN);
    }
}
