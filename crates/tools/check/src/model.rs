//! The data that checkers read and the verdicts they return. Values, names and tokens are numeric labels, so a
//! history contains no secrets.
//!
//! Times are nanoseconds on one monotonic clock since the start of the run. Indexes are Raft log indexes.

use serde::{Deserialize, Serialize};

/// Tolerance for bounded reads. A node counts the bound on its own clock and may be paused between hearing from the
/// leader and responding.
pub(crate) const SLACK_MS: u64 = 250;

/// The recorded history of one run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// Client operations in order of invocation.
    pub operations: Vec<Operation>,
    /// Node states in order of time.
    pub samples: Vec<NodeSample>,
    /// Injected faults in order of their start.
    pub faults: Vec<Fault>,
    /// The logs of all nodes, read after the run.
    pub logs: Vec<NodeLog>,
    /// When all faults were healed. Liveness is checked from then on.
    pub healed_ns: Option<u64>,
    /// When the load ended. Later operations do not count towards throughput.
    pub load_until_ns: Option<u64>,
    /// When the run ended.
    pub ended_ns: u64,
}

/// One operation of one logical client. A client has at most one outstanding operation. After an unknown outcome the
/// client is replaced by one with a new number.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Operation {
    /// Unique, ascending in order of invocation.
    pub id: u64,
    /// The logical client.
    pub client: u64,
    /// The node that received the request.
    pub node: u64,
    /// When it was sent.
    pub invoked_ns: u64,
    /// When the response arrived; `None` if none did.
    pub returned_ns: Option<u64>,
    /// The requested operation.
    pub action: Action,
    /// The result.
    pub outcome: Outcome,
}

impl Operation {
    /// The content of the response, if the operation succeeded.
    #[must_use]
    pub const fn seen(&self) -> Option<&Seen> {
        match &self.outcome {
            Outcome::Ok(seen) => Some(seen),
            _ => None,
        }
    }

    /// Whether the operation was acknowledged.
    #[must_use]
    pub const fn is_ok(&self) -> bool {
        matches!(self.outcome, Outcome::Ok(_))
    }

    /// Whether the operation took effect or may still take effect.
    #[must_use]
    pub const fn may_have_happened(&self) -> bool {
        matches!(self.outcome, Outcome::Ok(_) | Outcome::Unknown)
    }

    /// The latest time at which the operation can have taken effect; `u64::MAX` if its outcome is unknown.
    #[must_use]
    pub const fn end_ns(&self) -> u64 {
        match (&self.outcome, self.returned_ns) {
            (Outcome::Unknown, _) | (_, None) => u64::MAX,
            (_, Some(returned_ns)) => returned_ns,
        }
    }

    /// Whether this operation ended before the other began. Operations with equal times are concurrent.
    #[must_use]
    pub const fn is_before(&self, other: &Self) -> bool {
        self.end_ns() < other.invoked_ns
    }

    /// The consistency that a read requested; `None` for other operations.
    #[must_use]
    pub const fn consistency(&self) -> Option<Consistency> {
        match self.action {
            Action::Get { consistency, .. }
            | Action::GetVersion { consistency, .. }
            | Action::List { consistency }
            | Action::UseToken { consistency, .. } => Some(consistency),
            _ => None,
        }
    }

    /// Whether the response must reflect everything acknowledged earlier: true for writes and linearizable reads.
    #[must_use]
    pub fn is_linearizable(&self) -> bool {
        match self.action {
            Action::Seal | Action::Unseal => false,
            _ => self.consistency().is_none_or(|asked| asked == Consistency::Linearizable),
        }
    }

    /// Everything acknowledged before this time must be visible in the response, because the request asked for it.
    pub(crate) fn since_ns(&self) -> Option<u64> {
        match self.consistency() {
            Some(Consistency::Bounded { millis }) => self.earlier_ns(millis),
            _ => self.is_linearizable().then_some(self.invoked_ns),
        }
    }

    /// The time by which a response of at most this age is certainly up to date. The age counts back from the response,
    /// which comes after the request. Counting from the request is safe.
    pub(crate) fn earlier_ns(&self, age_ms: u64) -> Option<u64> {
        let age_ns = age_ms.saturating_add(SLACK_MS).saturating_mul(1_000_000);
        self.invoked_ns.checked_sub(age_ns)
    }

    /// Whether the response must reflect an acknowledged operation, because of its time or of the indexes.
    pub(crate) fn must_reflect(&self, earlier: &Self) -> bool {
        let index = match self.consistency() {
            Some(Consistency::AtLeast { index }) => self.index().max(Some(index)),
            Some(_) => self.index(),
            // A write was checked against the state before its index.
            None => self.index().and_then(|index| index.checked_sub(1)),
        };
        self.since_ns().is_some_and(|since_ns| earlier.end_ns() < since_ns)
            || earlier.index().is_some_and(|earlier| index >= Some(earlier))
    }

    /// Whether the node answered under its read lease.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.seen().is_some_and(|seen| seen.local)
    }

    /// The log index in the response.
    #[must_use]
    pub fn index(&self) -> Option<u64> {
        self.seen().and_then(|seen| seen.index)
    }
}

/// The requested operation. Keys and tokens are labels; values are unique numbers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Writes a new version of a KV v2 secret.
    Put {
        /// Which secret.
        key: u64,
        /// Unique in the run.
        value: u64,
        /// Write only if this is the latest version; 0 requires that the secret does not exist.
        cas: Option<u64>,
    },
    /// Reads the latest version of a secret.
    Get {
        /// Which secret.
        key: u64,
        /// How fresh.
        consistency: Consistency,
    },
    /// Reads a specific version of a secret.
    GetVersion {
        /// Which secret.
        key: u64,
        /// Which version.
        version: u64,
        /// How fresh.
        consistency: Consistency,
    },
    /// Marks the latest version of a secret as deleted. The version number does not change.
    Delete {
        /// Which secret.
        key: u64,
    },
    /// Lists the names of all secrets.
    List {
        /// How fresh.
        consistency: Consistency,
    },
    /// Creates a token.
    CreateToken {
        /// The new token.
        token: u64,
        /// The parent token; `None` for the root token.
        parent: Option<u64>,
    },
    /// Uses a token for a request that it allows.
    UseToken {
        /// Which token.
        token: u64,
        /// How fresh.
        consistency: Consistency,
    },
    /// Revokes a token and all its descendants.
    RevokeToken {
        /// Which token.
        token: u64,
    },
    /// Creates a credential that can be used once.
    Issue {
        /// The new credential; also the value in a wrapped response.
        credential: u64,
        /// What it is.
        kind: SingleUse,
    },
    /// Uses a credential that can be used once.
    Redeem {
        /// Which credential.
        credential: u64,
        /// What it is.
        kind: SingleUse,
    },
    /// Seals the whole cluster. The request goes to one node.
    Seal,
    /// Submits enough shares to unseal the node.
    Unseal,
}

/// A kind of credential that can be used once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SingleUse {
    /// A secret ID of AppRole that allows one login.
    SecretId,
    /// The token of a wrapped response.
    WrappingToken,
}

/// The requested consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// The response reflects everything acknowledged before the request.
    Linearizable,
    /// The response reflects at least this index.
    AtLeast {
        /// An index from an earlier response.
        index: u64,
    },
    /// The response is at most this old.
    Bounded {
        /// Milliseconds.
        millis: u64,
    },
    /// The node answers from its current state.
    Stale,
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The operation succeeded.
    Ok(Seen),
    /// Refused without effect: the version did not match.
    CasMismatch,
    /// Refused without effect: the token is not valid or no longer valid.
    Denied,
    /// Refused without effect: the node is sealed.
    Sealed,
    /// Refused without effect: no leader, no quorum, overload, or node not reached.
    Unavailable,
    /// The operation may have taken effect, may still do so, or may never.
    Unknown,
}

/// The content of a response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// The log index of the response.
    pub index: Option<u64>,
    /// The version of the secret.
    pub version: Option<u64>,
    /// The value; `None` if the secret does not exist or its latest version is deleted.
    pub value: Option<u64>,
    /// Listed keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<u64>,
    /// The maximum age of the data that the node reported, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
    /// Whether the node relied on its read lease. The index and the age then describe only the rows that it read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub local: bool,
}

/// The state of a node at one moment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeSample {
    /// Which.
    pub node: u64,
    /// Number of the node's process. It increases with each start. Values may decrease only from one process to the
    /// next.
    pub life: u64,
    /// When.
    pub at_ns: u64,
    /// Its role.
    pub state: NodeState,
    /// Whether the node is sealed.
    pub sealed: bool,
    /// Current term.
    pub term: u64,
    /// The leader it follows, if any.
    pub leader: Option<u64>,
    /// Last index known to be committed.
    pub committed: u64,
    /// Last index applied.
    pub applied: u64,
    /// State digests at checkpoints: index and digest in hexadecimal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub digests: Vec<(u64, String)>,
}

/// The role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum NodeState {
    /// The leader.
    Leader,
    /// A follower.
    Follower,
    /// A candidate in an election.
    Candidate,
    /// A member without a vote.
    Learner,
    /// Quarantined: its data cannot be trusted, so it takes no part in the cluster.
    Quarantined,
    /// Not running or not responding.
    Down,
}

/// An injected fault and its duration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Fault {
    /// The fault's name in scenarios, such as `kill` or `partition`.
    pub kind: String,
    /// The affected nodes.
    pub nodes: Vec<u64>,
    /// Details for reports. Contains no secrets.
    pub detail: String,
    /// When it started.
    pub from_ns: u64,
    /// When it was healed; `None` if the run ended first.
    pub until_ns: Option<u64>,
    /// Whether it had an observable effect.
    pub verified: bool,
    /// Whether an affected node was the leader.
    pub hit_leader: bool,
}

/// The Raft log of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLog {
    /// Which node.
    pub node: u64,
    /// Last purged index; 0 if nothing was purged.
    pub purged: u64,
    /// Last index that the node knows to be committed.
    pub committed: u64,
    /// The entries after the purged ones, in order of index.
    pub records: Vec<LogRecord>,
}

/// One log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRecord {
    /// Its index.
    pub index: u64,
    /// Term of the leader that created it.
    pub term: u64,
    /// That leader.
    pub leader: u64,
    /// Hash of the whole entry in hexadecimal. Only equal entries have equal hashes.
    pub hash: String,
    /// Its content.
    pub payload: Payload,
}

/// The content of a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    /// The first entry of a new leader.
    Blank,
    /// A membership change.
    Membership,
    /// An update of the replicated clock.
    Tick,
    /// A checkpoint at which every node records its state digest.
    Checkpoint,
    /// A transaction.
    Transaction {
        /// The transaction id in hexadecimal. It may occur in several entries but is applied once.
        id: String,
        /// Number of rows written.
        writes: u64,
    },
}

/// The result of a checker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ruling {
    /// No violation was found.
    Ok,
    /// At least one violation was found.
    Violation,
    /// The checker could not decide, for lack of data or time. Such a run fails as well.
    Inconclusive,
}

/// The verdict of one checker on a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The checker's name, as used in scenarios and by mutants.
    pub checker: String,
    /// The result.
    pub ruling: Ruling,
    /// Number of checked items. The unit (operations, samples, entries) depends on the checker.
    pub checked: u64,
    /// A one-sentence summary for reports.
    pub summary: String,
    /// The first violations.
    pub violations: Vec<Violation>,
}

/// One violation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// Description for reports.
    pub what: String,
    /// When it happened, if known.
    pub at_ns: Option<u64>,
    /// A minimal set of operations that demonstrates it.
    pub operations: Vec<u64>,
    /// The nodes involved.
    pub nodes: Vec<u64>,
}

impl From<String> for Violation {
    /// Creates a violation without separate time, operations or nodes.
    fn from(what: String) -> Self {
        Self { what, at_ns: None, operations: Vec::new(), nodes: Vec::new() }
    }
}
