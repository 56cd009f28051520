//! Lookups: work that a handler cannot do in a transaction, such as calls to other systems and expensive computations.
//!
//! Handlers are synchronous and may run several times. A handler that needs such work calls [`crate::Context::lookup`].
//! The first call ends the evaluation. The request pipeline then does the work outside the transaction and evaluates
//! the handler again; this time the call returns the answer. Invariants:
//! - a question contains everything that its answer depends on, and nothing random, so that each evaluation asks the
//!   same;
//! - each question is answered once per request;
//! - an evaluation that waits for an answer commits nothing, whatever its handler returns.
//!
//! A question that must contain something random or the time, such as a certificate to sign, gets it from
//! [`crate::Context::once`].
//!
//! A client's rights can end while the node connects to another system. So work for a client pauses before it changes
//! something there, and goes on only if another evaluation asks the same question: see [`Lookups::pause`].

use holdfast_types::{MountId, NamespaceId};
use std::any::Any;
use std::future::Future;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const PAUSE: Duration = Duration::from_millis(100);

/// A boxed future.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A question and the code that answers it.
pub trait Lookup: Any + Clone + PartialEq + Send + Sync {
    /// The type of the answer.
    type Answer: Any + Send + Sync;
    /// Where the work runs.
    const WORK: Work;

    /// Identifies the other system if a mount uses several. One that does not answer then delays few
    /// others.
    fn system(&self) -> u64 {
        0
    }

    /// Names the record of the mount for which a computation is, if concurrent requests would each do it
    /// although only one can commit. On each node, they then wait for the first.
    fn sole_use(&self) -> Option<&str> {
        None
    }

    /// For a question that creates the secret of a pending lease: the lease's new data, if the answer
    /// has something that a revocation needs, such as a name that the other system chose. The
    /// pipeline stores it also if the lease never becomes active. For the renewal of a token: its
    /// new [`crate::Issuer::proof`].
    fn lease_data(&self, _answer: &Self::Answer) -> Option<String> {
        None
    }

    /// Finds the answer. The pipeline sets a deadline.
    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>>;
}

/// Where a lookup's work runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// On a limited pool of threads. For computations such as password hashes and key generation.
    Cpu,
    /// Asynchronously, with a deadline. For requests to other systems that change nothing there.
    Network,
    /// Like `Network`, for requests that change another system. They must be idempotent. Allowed only in lease
    /// functions and jobs, and in handlers that call [`crate::Context::allow_changes`]: everything needed to undo or repeat the change
    /// must have been committed before.
    Change,
}

/// Waits for a tenth of a second. Afterwards, the handler sees the state of that time. The number distinguishes the pauses of a
/// request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause(pub u32);

impl Lookup for Pause {
    type Answer = ();
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        Box::pin(async {
            tokio::time::sleep(PAUSE).await;
            Ok(())
        })
    }
}

/// Why a lookup failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// This node has too many lookups. The client may retry.
    #[error("this node is busy; try again, or raise its `[limits]`")]
    Busy,
    /// The lookup failed. The client receives the text, so it must not contain a secret.
    #[error("{0}")]
    Failed(String),
}

impl LookupError {
    /// [`Self::Failed`] with the text of an error.
    pub fn failed(error: impl std::fmt::Display) -> Self {
        Self::Failed(error.to_string())
    }
}

/// The question of [`Lookups::once`].
#[derive(PartialEq)]
struct Once(&'static str);

/// A question with its answer.
pub struct Answered {
    question: Box<dyn Any + Send>,
    answer: Result<Arc<dyn Any + Send + Sync>, LookupError>,
    lease_data: Option<String>,
}

impl Answered {
    /// Answers a question with an error, for example after the deadline.
    #[must_use]
    pub fn failed(question: Box<dyn Any + Send>, why: LookupError) -> Self {
        Self { question, answer: Err(why), lease_data: None }
    }
}

/// The work that must be done before the request is evaluated again.
pub struct Waiting {
    /// Where the work runs.
    pub work: Work,
    /// See [`Lookup::system`].
    pub system: u64,
    /// A hash of [`Lookup::sole_use`].
    pub sole_use: Option<u64>,
    /// The work.
    pub run: BoxFuture<'static, Answered>,
    /// The question that it answers.
    pub question: Box<dyn Any + Send>,
    /// The permit of the work, and its deadline, if it has begun.
    pub begun: Option<(Box<dyn Send>, Instant)>,
}

impl Waiting {
    fn new<Q: Lookup>(question: &Q) -> Self {
        let asked = question.clone();
        Self {
            work: Q::WORK,
            system: question.system(),
            sole_use: question
                .sole_use()
                .map(|name| BuildHasherDefault::<DefaultHasher>::new().hash_one(name)),
            run: Box::pin(async move {
                let answer = asked.run().await;
                let found = answer.as_ref().ok();
                let lease_data = found.and_then(|found| asked.lease_data(found));
                Answered {
                    answer: answer.map(|answer| Arc::new(answer) as Arc<dyn Any + Send + Sync>),
                    question: Box::new(asked),
                    lease_data,
                }
            }),
            question: Box::new(question.clone()),
            begun: None,
        }
    }
}

/// Why other systems are called. The rules for outgoing connections make exceptions for revocations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Purpose {
    /// Anything but a revocation.
    #[default]
    Other,
    /// To revoke a lease.
    Revocation,
    /// To revoke a lease that a release without those rules has issued.
    OldRevocation,
}

/// How far a handler has come whose work takes several transactions.
pub type Progress = Arc<dyn Any + Send + Sync>;

/// The lookups of one request.
#[derive(Default)]
pub struct Lookups {
    /// Whether the revocation of a lease may set [`Self::shared_step`].
    pub may_share: bool,
    /// Keeps the lease until this step has followed the commit. Its revocation is then evaluated again.
    pub shared_step: Option<Box<crate::SharedStep>>,
    /// What a job or the revocation of a lease could not do, although its transaction commits. They are logged, and shown in
    /// `sys/jobs` or to the client that waits for the revocation.
    pub warnings: Vec<String>,
    answered: Vec<Answered>,
    waiting: Option<Waiting>,
    /// See [`Self::pause`].
    paused: Option<Waiting>,
    /// Number of paused questions that were not asked again.
    abandoned: usize,
    /// Whether [`Work::Change`] is allowed.
    pub changes: bool,
    /// Whether such work pauses before each change. For requests of clients, whose tokens can be revoked meanwhile.
    pub pauses: bool,
    /// The namespace that asked the waiting question.
    pub asker: Option<NamespaceId>,
    /// The mount that asked it, if that has an external plugin. A plugin that hangs then delays no renewal of other mounts.
    pub plugin_mount: Option<MountId>,
    /// Whether authorization asked it. The request is then audited afterwards, with the result.
    pub precedes_audit: bool,
    /// What the lookups are for.
    pub purpose: Purpose,
    /// The [`crate::Reply::progress`] of the request's previous part. A part that has one is
    /// evaluated on linearizable state.
    pub progress: Option<Progress>,
}

impl Lookups {
    /// The answer to a question. If there is none yet, records the question and returns `None`.
    pub(crate) fn ask<Q: Lookup>(
        &mut self,
        question: &Q,
    ) -> Option<Result<Arc<Q::Answer>, LookupError>> {
        if let Some(answer) = self.known(question) {
            return Some(answer);
        }
        if self.waiting.is_none() {
            let is_same = |paused: &Waiting| paused.question.downcast_ref::<Q>() == Some(question);
            let before = self.paused.take();
            let was_paused = before.is_some();
            // Other work ends now, because the new one may need its connection.
            let paused = before.filter(is_same);
            self.abandoned += usize::from(was_paused && paused.is_none());
            self.waiting = Some(paused.unwrap_or_else(|| Waiting::new(question)));
        }
        None
    }

    fn known<Q: PartialEq + 'static, A: Any + Send + Sync>(
        &self,
        question: &Q,
    ) -> Option<Result<Arc<A>, LookupError>> {
        let same = |answered: &&Answered| answered.question.downcast_ref::<Q>() == Some(question);
        let answer = self.answered.iter().find(same)?.answer.clone();
        Some(answer.map(|answer| {
            answer.downcast::<A>().expect("the answer has the type that the question declares")
        }))
    }

    /// The value with this name. The first evaluation that asks makes it.
    pub(crate) fn once<T: Any + Send + Sync>(
        &mut self,
        name: &'static str,
        make: impl FnOnce() -> T,
    ) -> Arc<T> {
        if let Some(Ok(known)) = self.known(&Once(name)) {
            return known;
        }
        let value = Arc::new(make());
        self.answered.push(Answered {
            question: Box::new(Once(name)),
            answer: Ok(Arc::clone(&value) as _),
            lease_data: None,
        });
        value
    }

    /// Whether the last evaluation asked a question without an answer.
    #[must_use]
    pub const fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// Where the work runs that the last evaluation waits for.
    #[must_use]
    pub fn work(&self) -> Option<Work> {
        self.waiting.as_ref().map(|waiting| waiting.work)
    }

    /// Takes the question that the last evaluation waits for.
    pub fn take_waiting(&mut self) -> Option<Waiting> {
        self.waiting.take()
    }

    /// Adds an answer for the next evaluation.
    pub fn answer(&mut self, answered: Answered) {
        self.answered.push(answered);
    }

    /// Keeps work that is about to change another system for the next evaluation. It goes on if that asks the same question
    /// again. Otherwise it ends: the client may not request the change any more, or the request now means another one.
    pub fn pause(&mut self, waiting: Waiting) {
        self.paused = Some(waiting);
    }

    /// The [`Lookup::lease_data`] of the first answer that has any.
    #[must_use]
    pub fn lease_data(&self) -> Option<String> {
        self.answered.iter().find_map(|answered| answered.lease_data.clone())
    }

    /// The number of questions that were answered or abandoned.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.answered.len() + self.abandoned
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Poll, Waker};

    #[derive(Clone, PartialEq)]
    struct Double(u32);

    impl Lookup for Double {
        type Answer = u32;
        const WORK: Work = Work::Cpu;

        fn run(&self) -> BoxFuture<'_, Result<u32, LookupError>> {
            Box::pin(async { Ok(self.0 * 2) })
        }
    }

    #[test]
    fn each_question_is_answered_once() {
        let mut lookups = Lookups::default();
        assert!(lookups.ask(&Double(2)).is_none());
        let mut waiting = lookups.take_waiting().unwrap();
        let mut context = Context::from_waker(Waker::noop());
        let Poll::Ready(answered) = waiting.run.as_mut().poll(&mut context) else {
            panic!("ready at once")
        };
        lookups.answer(answered);
        assert_eq!(*lookups.ask(&Double(2)).unwrap().unwrap(), 4);
        assert!(lookups.take_waiting().is_none());
        assert!(lookups.ask(&Double(3)).is_none());
        let question = lookups.take_waiting().unwrap().question;
        lookups.answer(Answered::failed(question, LookupError::Busy));
        assert!(lookups.ask(&Double(3)).unwrap().is_err());
        assert_eq!(*lookups.once("time", || 7), 7);
        assert_eq!(*lookups.once("time", || 8), 7);
    }

    #[test]
    fn paused_work_continues_only_for_the_same_question() {
        for (next, expected, abandoned) in [(2, Work::Change, 0), (3, Work::Cpu, 1)] {
            let mut lookups = Lookups::default();
            assert!(lookups.ask(&Double(2)).is_none());
            let mut waiting = lookups.take_waiting().unwrap();
            // Marks the work.
            waiting.work = Work::Change;
            lookups.pause(waiting);
            assert!(!lookups.is_waiting());
            assert!(lookups.ask(&Double(next)).is_none());
            assert_eq!(lookups.take_waiting().unwrap().work, expected);
            assert_eq!(lookups.count(), abandoned);
        }
    }
}
