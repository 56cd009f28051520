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
//! - The [`AttemptMark`] in the log entry says which attempt took effect. Only that one has its own
//!   response. The others can repeat an empty one, and derive that of a KV write from the entry.
//! - A final answer without a write first uses up the key with a transaction that is late.
//!   Otherwise an unanswered attempt could still commit after that answer.
//! - Of a request with several transactions, only the first has the id.
//! - Key and deadline are checked before a handler changes another system. Once it has, the deadline
//!   no longer applies: "nothing was written" would be false.
//! - A route that declares itself repeatable ignores the key, but not the deadline.

use holdfast_barrier::{Barrier, CommitError, HmacPurpose, Txn};
use holdfast_ceremonies::keyring;
use holdfast_contract::{Class, Events, InlineAuth, Kind, MountChange, Refusal, Reply, mounts};
use holdfast_core::index;
use holdfast_core::request::Request;
use holdfast_machine::{AttemptMark, FormatGate, Outcome, ResponseShape};
use holdfast_types::TxnId;
use holdfast_types::limits::DEDUPE_ENTRIES;
use zeroize::Zeroizing;

const HEADER: &str = "idempotency-key";
const ATTEMPT_HEADER: &str = "x-holdfast-attempt";
const DEADLINE_HEADER: &str = "x-holdfast-deadline";
/// Length of the part that the client chooses.
const KEY_LENGTHS: std::ops::RangeInclusive<usize> = 16..=128;
/// Maximum number of evaluations of a request with an `Idempotency-Key`, across all nodes.
const EVALUATIONS_MAX: u32 = 64;
/// Maximum age of an `Idempotency-Key` in log entries. Half of the state machine's window is left
/// for the time until the last attempt.
const KEY_ENTRIES_MAX: u64 = DEDUPE_ENTRIES / 2;

const IMPOSSIBLE: &str = "needs a token without inline authentication, and before data format 18 a KV secret without response wrapping";
const APPLIED: Refusal = Refusal::Precondition {
    reason: "ALREADY_APPLIED",
    text: "an earlier attempt of this request was applied, but its response was lost and is not stored; do not repeat it",
};

/// The identity of a write that can be repeated.
pub(crate) struct Idempotent {
    /// Index that the client saw before its first attempt.
    seen: u64,
    /// Keyed hash of the request.
    request: [u8; 32],
    /// Derives the response, if it is that of a KV write.
    events: Option<&'static Events>,
    /// That of this attempt; `None` before format 18.
    mark: Option<AttemptMark>,
}

/// What the client says about its other attempts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    /// None is unanswered.
    First,
    Repeated,
    /// The client sends the same headers each time, as `curl --retry` does.
    Unstated,
}

/// What became of the earlier attempts of a write.
enum Earlier {
    AppliedAt(u64),
    NotApplied {
        next: TxnId,
    },
    /// None took effect, and none can.
    UsedUp,
}

/// What follows the transaction of an evaluation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sequel {
    Response,
    /// Work that begins with this commit.
    MoreWork,
    /// The call of a plugin. Its admission takes the key, although it may write nothing.
    PluginCall,
    /// Work that no commit precedes, such as a node action.
    Action,
    /// A change in another system, after which the request is evaluated again.
    ExternalChange,
}

/// An evaluation of a request that has an `Idempotency-Key`.
pub(crate) struct KeyedEvaluation<'a> {
    pub(crate) request: &'a Request,
    pub(crate) kind: Option<&'static Kind>,
    pub(crate) is_authenticated: bool,
    pub(crate) result: Result<&'a Reply, &'a Refusal>,
    pub(crate) sequel: Sequel,
    /// Whether a second run does no harm.
    pub(crate) is_repeatable: bool,
    /// Whether the request has changed another system.
    pub(crate) has_changed: bool,
}

/// What an `Idempotency-Key` requires of a commit.
pub(crate) enum KeyedCommit {
    /// No earlier attempt took effect, but a concurrent one may.
    Write(Idempotent),
    /// The transaction has only the deadline.
    InTime,
    /// The result is final only when a late transaction has this id.
    UseUp(TxnId),
}

/// How an `Idempotency-Key` affects a request.
pub(crate) enum Prepared {
    No,
    Commit(KeyedCommit),
    /// The response to the earlier attempt that took effect.
    Repeated(Box<Reply>),
}

fn invalid(what: &str) -> Refusal {
    Refusal::Invalid(format!("header Idempotency-Key: {what}"))
}

/// Clients recognize the words at the end, and stop retrying.
fn unknown_for_good(why: &str) -> Refusal {
    CommitError::Unknown(format!("{why}, so it cannot be repeated")).into()
}

/// Clients recognize the words "is used up", and take a new key.
fn used_up() -> Refusal {
    let text = "nothing was written, and the Idempotency-Key is used up or past its deadline; try again with a new one";
    Refusal::Unavailable(text.to_owned())
}

/// The error of a request that has taken its key, if it has one, and then did nothing.
pub(crate) fn after_unused_mark(request: &Request, why: String) -> Refusal {
    Refusal::Unavailable(if has_key(request) { format!("{why}: {}", used_up()) } else { why })
}

pub(crate) fn has_key(request: &Request) -> bool {
    request.client.headers.contains_key(HEADER)
}

/// A client must not rely on a deadline that nothing enforces.
pub(crate) fn check_deadline(request: &Request) -> Result<(), Refusal> {
    match request.client.headers.contains_key(DEADLINE_HEADER)
        && !has_key(request)
        && request.approved.is_none()
    {
        true => Err(invalid("is required with X-Holdfast-Deadline")),
        false => Ok(()),
    }
}

/// Says nothing about earlier attempts. Clients recognize the words, as those of [`used_up`].
fn too_late() -> Refusal {
    let text = "this attempt did nothing, because the Idempotency-Key is used up or past its deadline; try again with a new one";
    Refusal::Unavailable(text.to_owned())
}

fn invalid_deadline(what: &str) -> Refusal {
    Refusal::Invalid(format!("header X-Holdfast-Deadline: {what}"))
}

/// `has_marks`: the data format lets a transaction have a deadline.
fn parse_deadline(request: &Request, has_marks: bool) -> Result<Option<u64>, Refusal> {
    let Some(value) = request.client.headers.get(DEADLINE_HEADER) else {
        return Ok(None);
    };
    let deadline_ms = value.to_str().ok().and_then(|text| text.parse().ok());
    let what = "must be `cluster_time_ms` of sys/leader plus a number of milliseconds";
    deadline_ms.filter(|_| has_marks).map(Some).ok_or_else(|| invalid_deadline(what))
}

/// No commit enforces the deadline of an action. Clients that state their attempt send one with every write, because
/// they do not know the route, so theirs only keeps the action from beginning late.
fn refuse_unenforced_deadline(request: &Request) -> Result<(), Refusal> {
    let has_deadline = request.client.headers.contains_key(DEADLINE_HEADER);
    match has_deadline && Attempt::of(request)? == Attempt::Unstated {
        true => Err(invalid_deadline(
            "cannot be enforced, because this request is not a transaction; omit it",
        )),
        false => Ok(()),
    }
}

/// Checks the headers of a node action. It may run on a sealed node, so this needs no transaction.
pub(crate) fn check_action(barrier: &Barrier, request: &Request) -> Result<(), Refusal> {
    refuse_repetition(request)?;
    refuse_unenforced_deadline(request)?;
    let has_passed = |deadline_ms: u64| {
        let view = barrier.replica().view();
        view.is_ok_and(|view| view.position().time_ms >= deadline_ms)
    };
    match parse_deadline(request, true)?.is_some_and(has_passed) {
        true => Err(too_late()),
        false => Ok(()),
    }
}

/// Refuses the repetition of a request of which the cluster cannot tell whether it was carried out.
fn refuse_repetition(request: &Request) -> Result<(), Refusal> {
    match has_key(request) && Attempt::of(request)? == Attempt::Repeated {
        true => Err(unknown_for_good("the request has no valid token or is not a transaction")),
        false => Ok(()),
    }
}

impl Attempt {
    fn of(request: &Request) -> Result<Self, Refusal> {
        match request.client.headers.get(ATTEMPT_HEADER) {
            None => Ok(Self::Unstated),
            Some(value) if value == "first" => Ok(Self::First),
            Some(value) if value == "repeated" => Ok(Self::Repeated),
            Some(_) => Err(Refusal::Invalid(
                "header X-Holdfast-Attempt: must be `first` or `repeated`".to_owned(),
            )),
        }
    }
}

/// The log index and the random part.
fn parse_key(request: &Request) -> Option<(u64, &str)> {
    let (seen, key) = request.client.headers.get(HEADER)?.to_str().ok()?.split_once('.')?;
    let seen = index::decode(seen).or_else(|| seen.parse().ok())?;
    KEY_LENGTHS.contains(&key.len()).then_some((seen, key))
}

impl Idempotent {
    fn of(txn: &Txn, evaluation: &KeyedEvaluation<'_>, attempt: Attempt) -> Result<Self, Refusal> {
        let request = evaluation.request;
        let (seen, key) = parse_key(request).ok_or_else(|| {
            invalid("must be a log index (`raft_applied_index` of sys/leader, or an X-Vault-Index), a dot, and 16 to 128 random characters")
        })?;
        match txn.index().checked_sub(seen) {
            None => return Err(Refusal::Behind),
            Some(..=KEY_ENTRIES_MAX) => {}
            Some(_) if attempt == Attempt::First => return Err(used_up()),
            Some(_) => {
                return Err(unknown_for_good("the index in the Idempotency-Key is too old"));
            }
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
            events: evaluation.events(),
            mark: evaluation.mark(txn)?,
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
                Some(outcome) if outcome.is_late() => break,
                Some(_) => {}
                None => return Ok(Earlier::NotApplied { next: id }),
            }
        }
        Ok(Earlier::UsedUp)
    }

    /// The response to the write that took effect at an index; `None` if that was this attempt.
    pub(crate) fn response(&self, barrier: &Barrier, index: u64) -> Result<Option<Reply>, Refusal> {
        // Other errors would tell the client that nothing was written.
        let unreadable = || CommitError::Unknown("its response can no longer be read".to_owned());
        let log = barrier.replica().read_log(index.saturating_sub(1), 0);
        let mut entries = log.into_iter().flatten().flat_map(|log| log.transactions);
        let (_, entry) = entries.find(|(at, _)| *at == index).ok_or_else(unreadable)?;
        let mark = AttemptMark::of(&entry);
        match mark.map(|mark| mark.response) {
            Some(_) if mark == self.mark => return Ok(None),
            Some(ResponseShape::Empty) => return Ok(Some(Reply::none())),
            Some(ResponseShape::Unfinished) => {
                return Err(unknown_for_good(
                    "an earlier attempt has begun the request, which has several steps",
                ));
            }
            Some(ResponseShape::Content) | None => {}
        }
        let events = self.events.ok_or(APPLIED)?;
        let (txn, mut changes) = barrier
            .changes_at(index, &keyring::Progress::name())
            .ok()
            .flatten()
            .ok_or_else(unreadable)?;
        // The request may also have changed records of built-in mounts, which the engine must not see.
        changes.records.retain(|record| {
            let id = record.components.first();
            id.is_some_and(|id| id.parse().is_ok_and(|id| !mounts::BUILTIN.contains(&id)))
        });
        match (events.response)(txn.calendar(), &MountChange::all(&txn, &changes.records)) {
            None if mark.is_some() => Err(APPLIED),
            data => Ok(Some(Reply { data, ..Reply::none() })),
        }
    }
}

impl KeyedEvaluation<'_> {
    /// A derived response is never wrapped, and is not for a token that has ended.
    fn events(&self) -> Option<&'static Events> {
        let engine = self.kind.filter(|kind| kind.class == Class::Secret)?;
        engine.events.filter(|_| self.is_authenticated && self.request.client.wrap_ttl.is_none())
    }

    fn deadline_ms(&self, txn: &Txn) -> Result<Option<u64>, Refusal> {
        let has_marks = txn.supports(FormatGate::ATTEMPT_MARKS)?;
        Ok(parse_deadline(self.request, has_marks)?.filter(|_| !self.has_changed))
    }

    fn is_late(&self, txn: &Txn) -> Result<bool, Refusal> {
        Ok(self.deadline_ms(txn)?.is_some_and(|at| txn.has_passed(at)))
    }

    fn writes(&self, txn: &Txn) -> bool {
        let changes = matches!(self.sequel, Sequel::ExternalChange | Sequel::PluginCall);
        self.result.is_ok() && (txn.has_writes() || changes)
    }

    fn mark(&self, txn: &Txn) -> Result<Option<AttemptMark>, Refusal> {
        let has_marks = txn.supports(FormatGate::ATTEMPT_MARKS)?;
        let deadline_ms = self.deadline_ms(txn)?.unwrap_or(u64::MAX);
        let response = match self.result {
            _ if self.sequel != Sequel::Response => ResponseShape::Unfinished,
            Ok(Reply {
                data: None,
                auth: None,
                lease: None,
                wrap: None,
                status: None,
                parts: None,
                ..
            }) => ResponseShape::Empty,
            _ => ResponseShape::Content,
        };
        let mut nonce = [0; 8];
        txn.fill_random(&mut nonce);
        Ok(has_marks.then_some(AttemptMark { nonce, response, deadline_ms }))
    }

    /// Gives the transaction its ID, or discards its writes if it must not take effect.
    pub(crate) fn prepare(&self, barrier: &Barrier, txn: &mut Txn) -> Result<Prepared, Refusal> {
        if !self.is_repeatable {
            match self.apply_key(barrier, txn)? {
                Prepared::No => {}
                prepared => return Ok(prepared),
            }
        }
        self.apply_deadline(txn)
    }

    /// Enforces the deadline of a request whose transaction does not get its ID from the key.
    fn apply_deadline(&self, txn: &mut Txn) -> Result<Prepared, Refusal> {
        let has_effect = self.writes(txn) || self.sequel != Sequel::Response;
        if !has_effect || self.deadline_ms(txn)?.is_none() {
            return Ok(Prepared::No);
        }
        if self.sequel == Sequel::Action {
            refuse_unenforced_deadline(self.request)?;
        }
        if self.is_late(txn)? {
            txn.discard_writes();
            return Err(too_late());
        }
        if !txn.has_writes() || self.sequel == Sequel::ExternalChange {
            return Ok(Prepared::No);
        }
        let mut random = [0; 8];
        txn.fill_random(&mut random);
        let (id, mark) = (TxnId::new(txn.index(), random), self.mark(txn)?);
        txn.identify(id, mark);
        Ok(Prepared::Commit(KeyedCommit::InTime))
    }

    fn apply_key(&self, barrier: &Barrier, txn: &mut Txn) -> Result<Prepared, Refusal> {
        let (request, attempt) = (self.request, Attempt::of(self.request)?);
        let writes = self.writes(txn);
        let needs_nothing = match self.result {
            // It only waits for approval. A wrapping token that nobody has received expires.
            Ok(reply) if reply.wrap.is_some() && request.client.wrap_ttl.is_none() => true,
            Ok(_) => !writes && attempt == Attempt::First,
            // Clients do not take these errors as final.
            Err(refusal) => {
                !refusal.depends_on_state() || matches!(refusal, Refusal::RateLimited(_))
            }
        };
        if needs_nothing || !writes && parse_key(request).is_none() {
            return Ok(Prepared::No);
        }
        let is_possible = match txn.supports(FormatGate::ATTEMPT_MARKS)? {
            true => self.sequel != Sequel::Action && request.token.is_some(),
            false => self.sequel == Sequel::Response && self.events().is_some(),
        };
        // With inline authentication, each attempt has another token and would be another write.
        if !is_possible || request.client.inline_auth != InlineAuth::No {
            refuse_repetition(request)?;
            return match writes && attempt == Attempt::Unstated {
                true => Err(invalid(IMPOSSIBLE)),
                false => Ok(Prepared::No),
            };
        }
        let write = Idempotent::of(txn, self, attempt)?;
        let is_final = !self.result.is_ok_and(|reply| reply.again);
        match write.look_back(txn)? {
            Earlier::AppliedAt(index) => {
                txn.discard_writes();
                let reply = write.response(barrier, index)?.ok_or(APPLIED)?;
                Ok(Prepared::Repeated(Box::new(reply)))
            }
            Earlier::UsedUp if writes => {
                txn.discard_writes();
                Err(used_up())
            }
            Earlier::NotApplied { next } if self.sequel == Sequel::ExternalChange => {
                Ok(match self.is_late(txn)? {
                    true => Prepared::Commit(KeyedCommit::UseUp(next)),
                    false => Prepared::No,
                })
            }
            Earlier::NotApplied { next } if writes => {
                txn.identify(next, write.mark);
                Ok(Prepared::Commit(KeyedCommit::Write(write)))
            }
            // Strangers must not cause log entries.
            Earlier::NotApplied { .. } if !self.is_authenticated => {
                refuse_repetition(request).map(|()| Prepared::No)
            }
            Earlier::NotApplied { next }
                if is_final && attempt != Attempt::First && write.mark.is_some() =>
            {
                Ok(Prepared::Commit(KeyedCommit::UseUp(next)))
            }
            Earlier::NotApplied { .. } | Earlier::UsedUp => Ok(Prepared::No),
        }
    }
}
