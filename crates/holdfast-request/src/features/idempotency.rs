//! Idempotent retries of writes (`Idempotency-Key`).
//!
//! A client that got no answer cannot know whether its write took effect. With this header it sends
//! the same request again, to any node, and the write takes effect once. Nothing is stored for
//! this: all evaluations of the request, on all nodes, derive the ids of their transactions from
//! the header, and the state machine applies only the first transaction with an id.
//!
//! - Evaluations are numbered, because one that conflicted must not succeed later. An evaluation
//!   uses the first number that has no outcome yet, so at most one of them takes effect.
//! - An id depends on the token and the whole request. Nobody can use up the id of another client.
//! - The header contains an index that the client saw before its first attempt. The ids are new
//!   after it.
//! - The response is derived from the log entry that took effect, whichever attempt made it.

use crate::base::index;
use crate::base::request::Request;
use crate::seal::keyring;
use holdfast_barrier::{Barrier, CommitError, HmacPurpose, Txn};
use holdfast_contract::{Class, Events, InlineAuth, Kind, MountChange, Refusal, Reply, mounts};
use holdfast_machine::Outcome;
use holdfast_types::TxnId;
use holdfast_types::limits::DEDUPE_ENTRIES;
use zeroize::Zeroizing;

const HEADER: &str = "idempotency-key";
/// Length of the part that the client chooses.
const KEY_LENGTHS: std::ops::RangeInclusive<usize> = 16..=128;
/// Maximum number of evaluations of a request with an `Idempotency-Key`, across all nodes.
const EVALUATIONS_MAX: u32 = 64;
/// Maximum age of an `Idempotency-Key` in log entries. Half of the state machine's window is left
/// for the time until the last attempt.
const KEY_ENTRIES_MAX: u64 = DEDUPE_ENTRIES / 2;

/// The identity of a write that can be repeated.
pub(crate) struct Idempotent {
    /// Index that the client saw before its first attempt.
    seen: u64,
    /// Keyed hash of the request.
    request: [u8; 32],
    events: &'static Events,
}

/// What became of the earlier attempts of a write.
enum Earlier {
    AppliedAt(u64),
    NotApplied { next: TxnId },
}

/// How an `Idempotency-Key` affects a request.
pub(crate) enum Prepared {
    No,
    /// No earlier attempt took effect. The response is derived after the commit.
    First(Idempotent),
    /// The response to the earlier attempt that took effect.
    Repeated(Box<Reply>),
}

fn invalid(what: &str) -> Refusal {
    Refusal::Invalid(format!("header Idempotency-Key: {what}"))
}

fn unknown(why: &str) -> Refusal {
    CommitError::Unknown(why.to_owned()).into()
}

impl Idempotent {
    fn of(txn: &Txn, request: &Request, events: &'static Events) -> Result<Self, Refusal> {
        let value = request.client.headers.get(HEADER);
        let given = value.and_then(|value| value.to_str().ok()?.split_once('.'));
        let given = given.filter(|(_, key)| KEY_LENGTHS.contains(&key.len()));
        let number = |text: &str| index::decode(text).or_else(|| text.parse().ok());
        let given = given.and_then(|(seen, key)| Some((number(seen)?, key)));
        let (seen, key) = given.ok_or_else(|| {
            invalid("must be a log index (`raft_applied_index` of sys/leader, or an X-Vault-Index), a dot, and 16 to 128 random characters")
        })?;
        if seen > txn.index() {
            return Err(Refusal::Behind);
        }
        if txn.index() - seen > KEY_ENTRIES_MAX {
            return Err(unknown("the index in the Idempotency-Key is too old"));
        }
        let body = serde_json::to_string(&(&request.body, &request.query))
            .map_err(|_| Refusal::Internal("body of a request"))?;
        let token = request.token.as_deref().ok_or(Refusal::Denied)?;
        let operation = format!("{:?}", request.operation);
        let (namespace, path) = (request.given_namespace(), request.path.as_str());
        let mut message = Zeroizing::new(Vec::new());
        for part in [token, key, &operation, namespace, path, &body] {
            message.extend_from_slice(&(part.len() as u64).to_be_bytes());
            message.extend_from_slice(part.as_bytes());
        }
        Ok(Self {
            seen,
            request: txn.hmac(HmacPurpose::IDEMPOTENT_REQUEST, &[&message]),
            events,
        })
    }

    /// The last log index at which the write can be evaluated.
    pub(crate) const fn last_index(&self) -> u64 {
        self.seen + KEY_ENTRIES_MAX
    }

    fn id(&self, txn: &Txn, number: u32) -> TxnId {
        let parts = [&self.request[..], &number.to_be_bytes()];
        let mut random = [0; 8];
        random.copy_from_slice(&txn.hmac(HmacPurpose::IDEMPOTENT_ATTEMPT, &parts)[..8]);
        TxnId::new(self.seen, random)
    }

    fn look_back(&self, txn: &Txn) -> Result<Earlier, Refusal> {
        for number in 0..EVALUATIONS_MAX {
            let id = self.id(txn, number);
            match txn.outcome_of(id)? {
                Some(Outcome::Applied { index }) => return Ok(Earlier::AppliedAt(index)),
                Some(_) => {}
                None => return Ok(Earlier::NotApplied { next: id }),
            }
        }
        let text =
            "too many conflicts with concurrent writes; try again with a new Idempotency-Key";
        Err(Refusal::Unavailable(text.to_owned()))
    }

    /// The response to the write that took effect at an index.
    pub(crate) fn response(&self, barrier: &Barrier, index: u64) -> Result<Reply, Refusal> {
        let rewritten = keyring::Progress::name();
        // Other errors would tell the client that nothing was written.
        let Ok(Some((txn, mut changes))) = barrier.changes_at(index, &rewritten) else {
            return Err(unknown("its response can no longer be read"));
        };
        // The request may also have changed records of built-in mounts, which the engine must not see.
        changes.records.retain(|record| {
            let id = record.name.segments().first();
            id.is_some_and(|id| id.parse().is_ok_and(|id| !mounts::BUILTIN.contains(&id)))
        });
        Ok(Reply {
            data: (self.events.response)(txn.calendar(), &MountChange::all(&txn, &changes.records)),
            ..Reply::none()
        })
    }
}

/// Gives the transaction of an idempotent write its ID, or discards its writes if an earlier attempt
/// took effect. `is_single` says that the request needs nothing but this commit.
pub(crate) fn prepare(
    barrier: &Barrier,
    txn: &mut Txn,
    request: &Request,
    kind: Option<&Kind>,
    result: Result<&Reply, &Refusal>,
    is_single: bool,
) -> Result<Prepared, Refusal> {
    let may_repeat = match result {
        // The request only waits for approval.
        Ok(reply) if reply.wrap.is_some() && request.client.wrap_ttl.is_none() => false,
        Ok(_) => txn.has_writes(),
        // After the first attempt, a check-and-set fails.
        Err(Refusal::Invalid(_) | Refusal::NotFound | Refusal::Gone(_)) => true,
        Err(_) => false,
    };
    if !may_repeat || !request.client.headers.contains_key(HEADER) {
        return Ok(Prepared::No);
    }
    // With inline authentication, each attempt has another token and would be another write.
    let has_own_token = request.client.inline_auth == InlineAuth::No;
    let engine = kind.filter(|kind| kind.class == Class::Secret);
    let events = engine.and_then(|kind| kind.events);
    let events = events.filter(|_| has_own_token && request.client.wrap_ttl.is_none());
    let Some(events) = events else {
        return match result {
            Ok(_) => Err(invalid(
                "is possible only for secrets of a KV engine, without response wrapping and inline authentication",
            )),
            Err(_) => Ok(Prepared::No),
        };
    };
    let write = Idempotent::of(txn, request, events)?;
    match (write.look_back(txn)?, result) {
        (Earlier::AppliedAt(index), _) => {
            txn.discard_writes();
            Ok(Prepared::Repeated(Box::new(
                write.response(barrier, index)?,
            )))
        }
        (_, Err(_)) => Ok(Prepared::No),
        (_, Ok(reply)) if reply.again || !is_single => {
            Err(invalid("is not possible for this path"))
        }
        (Earlier::NotApplied { next }, Ok(_)) => {
            txn.identify(next);
            Ok(Prepared::First(write))
        }
    }
}
