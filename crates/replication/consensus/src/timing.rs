//! Heartbeat and election intervals, and whether the network is fast enough for them.
//!
//! A heartbeat is repeated if its answer takes longer than one interval, and leases need several round trips within one
//! election timeout. So the interval is checked against every measured round trip.

use openraft::{Config, SnapshotPolicy};
use std::str::FromStr;
use std::time::Duration;

/// A set of intervals for a kind of network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Preset {
    /// One region: an election after 300 ms without a leader. Round trips up to 30 ms.
    #[default]
    Lan,
    /// Several regions: an election after 1.2 s without a leader. Round trips up to 200 ms.
    Wan,
}

/// Heartbeat and election intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// Time after which an election without a result is repeated.
    pub election_min: Duration,
    /// Time without a message of the leader after which voters stand; also their promise for read leases.
    pub election_max: Duration,
}

/// Why the intervals are invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimingError {
    /// An interval is zero or too short compared with another one.
    #[error(
        "heartbeat {heartbeat_ms} ms, election {election_min_ms} to {election_max_ms} ms: \
         the shortest election timeout must be at least three heartbeats, and shorter than the longest"
    )]
    Order {
        /// The heartbeat interval, in milliseconds.
        heartbeat_ms: u64,
        /// The shortest election timeout, in milliseconds.
        election_min_ms: u64,
        /// The longest election timeout, in milliseconds.
        election_max_ms: u64,
    },
    /// The round trip to a peer is too long.
    #[error(
        "the round trip to node {peer} takes {rtt_ms} ms, but a heartbeat interval of {heartbeat_ms} ms allows at most \
         {limit_ms} ms. {advice}"
    )]
    RoundTrip {
        /// The peer.
        peer: u64,
        /// Its round trip, in milliseconds.
        rtt_ms: u64,
        /// The heartbeat interval, in milliseconds.
        heartbeat_ms: u64,
        /// The longest allowed round trip, in milliseconds.
        limit_ms: u64,
        /// What to do.
        advice: &'static str,
    },
}

/// The part of a heartbeat interval that is reserved for the receiver's disk.
const DISK_MARGIN: Duration = Duration::from_millis(5);
/// Number of log entries between snapshots, each of which flushes the state. Usually the size of the log calls for one
/// earlier, see `disk.rs`.
const SNAPSHOT_EVERY: u64 = 200_000;
/// Log entries kept before the snapshot, so that a node that was away briefly can catch up without it.
const KEEP_BEHIND_SNAPSHOT: u64 = 10_000;
/// Maximum number of log entries per AppendEntries request. Its size is limited separately.
const APPEND_ENTRIES_MAX: u64 = 4096;

/// The text is not the name of a preset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown timing preset; use `lan` or `wan`")]
pub struct UnknownPreset;

impl FromStr for Preset {
    type Err = UnknownPreset;
    fn from_str(text: &str) -> Result<Self, UnknownPreset> {
        match text {
            "lan" => Ok(Self::Lan),
            "wan" => Ok(Self::Wan),
            _ => Err(UnknownPreset),
        }
    }
}

impl Preset {
    /// The intervals of this preset.
    #[must_use]
    pub const fn timing(self) -> Timing {
        let (heartbeat, min, max) = match self {
            Self::Lan => (50, 150, 300),
            Self::Wan => (300, 900, 1200),
        };
        Timing {
            heartbeat: Duration::from_millis(heartbeat),
            election_min: Duration::from_millis(min),
            election_max: Duration::from_millis(max),
        }
    }
}

impl Timing {
    /// Checks the intervals against each other.
    pub fn check(&self) -> Result<(), TimingError> {
        let ordered = !self.heartbeat.is_zero()
            && self.election_min >= self.heartbeat * 3
            && self.election_max > self.election_min;
        if ordered {
            return Ok(());
        }
        Err(TimingError::Order {
            heartbeat_ms: millis(self.heartbeat),
            election_min_ms: millis(self.election_min),
            election_max_ms: millis(self.election_max),
        })
    }

    /// The longest round trip for this heartbeat interval, which must hold 1.4 round trips and the time reserved for
    /// the disk.
    #[must_use]
    pub fn round_trip_max(&self) -> Duration {
        self.heartbeat.saturating_sub(DISK_MARGIN).mul_f64(1.0 / 1.4)
    }

    /// Checks the heartbeat against the measured round trip to a peer.
    ///
    /// # Errors
    /// When the round trip is too long.
    pub fn check_round_trip(&self, peer: u64, rtt: Duration) -> Result<(), TimingError> {
        let limit = self.round_trip_max();
        if rtt <= limit {
            return Ok(());
        }
        Err(TimingError::RoundTrip {
            peer,
            rtt_ms: millis(rtt),
            heartbeat_ms: millis(self.heartbeat),
            limit_ms: millis(limit),
            advice: if self.heartbeat < Preset::Wan.timing().heartbeat {
                "Use the timing preset `wan`, or repair the network"
            } else {
                "No preset allows more: repair the network, or move the node closer"
            },
        })
    }

    /// Longest time that a write waits for a leader: a whole failover with a margin.
    pub(crate) fn failover(&self) -> Duration {
        self.election_max * 6 + self.heartbeat * 2
    }

    /// How long a leader without a quorum pauses, and how long it then sends again. During the pause the others can
    /// elect a leader: their promises end, and as much time again passes.
    pub(crate) fn quorum_loss_pause(&self) -> Duration {
        self.election_max * 2 + self.heartbeat
    }

    /// openraft's configuration.
    pub(crate) fn config(&self, cluster: &str, snapshots: Snapshots) -> Config {
        // Heartbeats and elections are triggered by `election.rs`. What remains of openraft's two shorter intervals is the
        // deadline that it passes on for a heartbeat and for a pre-vote, so they are as long as it allows.
        let lease = millis(self.election_max);
        Config {
            cluster_name: cluster.to_owned(),
            heartbeat_interval: lease.saturating_sub(2),
            election_timeout_min: lease.saturating_sub(1),
            election_timeout_max: lease,
            enable_elect: false,
            max_payload_entries: APPEND_ENTRIES_MAX,
            max_append_entries: Some(APPEND_ENTRIES_MAX),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshots.every),
            max_in_snapshot_log_to_keep: snapshots.keep_behind,
            // Must be greater than the number of entries between snapshots. Otherwise a snapshot might not help a slow
            // follower.
            replication_lag_threshold: snapshots.every + snapshots.keep_behind + APPEND_ENTRIES_MAX,
            // Each purge costs a write.
            purge_batch_size: (snapshots.keep_behind / 4).max(1),
            // The first retry is soon, for a peer that restarts.
            backoff: Some(format!("{}ms ...1000ms", millis(self.heartbeat))),
            // See `quorum_gate.rs`.
            quorum_loss_probe_interval: None,
            enable_pre_vote: Some(true),
            // A restarted leader would stand at once, without a pre-vote and despite its promise.
            enable_leader_restore: Some(false),
            ..Config::default()
        }
    }
}

/// When to make snapshots, and how much of the log to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Snapshots {
    /// Number of log entries between snapshots.
    pub every: u64,
    /// Number of log entries to keep before the snapshot.
    pub keep_behind: u64,
}

impl Default for Snapshots {
    fn default() -> Self {
        Self { every: SNAPSHOT_EVERY, keep_behind: KEEP_BEHIND_SNAPSHOT }
    }
}

/// Whole milliseconds.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn presets_are_valid_for_openraft() {
        for preset in ["lan", "wan"] {
            let preset: Preset = preset.parse().unwrap();
            let timing = preset.timing();
            assert_eq!(timing.check(), Ok(()));
            let config = timing
                .config("c", Snapshots::default())
                .validate()
                .expect("openraft takes the preset");
            assert_eq!(config.enable_pre_vote, Some(true));
            assert_eq!(config.enable_leader_restore, Some(false));
            assert!(!config.enable_elect, "it would ignore the promise");
        }
    }

    #[test]
    fn long_round_trip_is_an_error_with_advice() {
        let lan = Preset::Lan.timing();
        assert_eq!(lan.check_round_trip(2, Duration::from_millis(30)), Ok(()));
        let error = lan.check_round_trip(2, Duration::from_millis(60));
        let text = error.expect_err("too far").to_string();
        assert!(text.contains("node 2") && text.contains("60 ms") && text.contains("wan"));
        let wan = Preset::Wan.timing();
        assert_eq!(wan.check_round_trip(2, Duration::from_millis(200)), Ok(()));
        let error = wan.check_round_trip(2, Duration::from_millis(250));
        let text = error.expect_err("too far").to_string();
        assert!(text.contains("move the node") && !text.contains("wan"), "{text}");
    }

    #[test]
    fn unordered_intervals_are_refused() {
        let mut timing = Preset::Lan.timing();
        timing.heartbeat = Duration::from_millis(100);
        assert!(timing.check().is_err());
        timing.heartbeat = Duration::ZERO;
        assert!(timing.check().is_err());
    }
}
