//! Test histories: random ones from a seed, produced by a model of a correct store, and hand-written ones.

use crate::split_mix::{STEP, mix};
use crate::{
    Action, Consistency, History, LogRecord, NodeLog, NodeSample, NodeState, Operation, Outcome,
    Payload, Ruling, Seen, SingleUse, Verdict,
};
use std::collections::BTreeMap;

pub(crate) struct Rng(pub(crate) u64);

impl Rng {
    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(STEP);
        mix(self.0) % limit.max(1)
    }

    pub(crate) fn pick<T: Copy>(&mut self, all: &[T]) -> Option<T> {
        let length = u64::try_from(all.len()).unwrap();
        all.get(usize::try_from(self.below(length)).unwrap()).copied()
    }
}

/// Properties of a generated history.
#[derive(Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) operations: u64,
    pub(crate) keys: u64,
    /// Average number of operations in progress.
    pub(crate) at_once: u64,
    /// Writes without a response, per thousand.
    pub(crate) unknown: u64,
    /// Whether responses carry indexes.
    pub(crate) indexes: bool,
    /// Whether the response for a deleted secret names its version.
    pub(crate) returns_deleted_version: bool,
    /// Whether to include reads that are not linearizable.
    pub(crate) stale: bool,
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            operations: 300,
            keys: 3,
            at_once: 5,
            unknown: 30,
            indexes: true,
            returns_deleted_version: true,
            stale: true,
        }
    }
}

/// Time between the effects of two operations.
const STEP_NS: u64 = 100_000;

/// The state of a secret at an index: its version, and its value unless deleted.
type State = (u64, Option<u64>);

struct Store {
    shape: Shape,
    rng: Rng,
    index: u64,
    /// The states of each secret, by the index that created them.
    secrets: BTreeMap<u64, BTreeMap<u64, State>>,
}

/// Generates a correct history: each operation takes effect at its own moment, in the order of their ids.
pub(crate) fn correct(shape: Shape, seed: u64) -> History {
    let mut store = Store { shape, rng: Rng(seed), index: 10, secrets: BTreeMap::new() };
    let mut operations: Vec<Operation> = Vec::new();
    for id in 0..shape.operations {
        let action = store.action(id);
        operations.push(store.operate(id, action));
    }
    // Longer than any operation takes.
    let healed_ns = (shape.operations + 1_000) * STEP_NS;
    for key in 0..shape.keys {
        let consistency = Consistency::Linearizable;
        let last = store.operate(shape.operations + key, Action::Get { key, consistency });
        operations.push(Operation {
            invoked_ns: healed_ns + last.invoked_ns,
            returned_ns: last.returned_ns.map(|returned_ns| healed_ns + returned_ns),
            ..last
        });
    }
    operations.sort_by_key(|op| (op.invoked_ns, op.id));
    let ended_ns = 3 * healed_ns;
    let log = |node| NodeLog {
        node,
        purged: 0,
        committed: store.index,
        records: (1..=store.index).map(|index| record(index, 1, 1, index)).collect(),
    };
    let sample = |node| NodeSample {
        leader: Some(1),
        committed: store.index,
        applied: store.index,
        digests: vec![(10, "ab".to_owned())],
        ..sample(node, ended_ns)
    };
    History {
        operations,
        samples: [1, 2, 3].map(sample).to_vec(),
        logs: [1, 2, 3].map(log).to_vec(),
        healed_ns: Some(healed_ns),
        ended_ns,
        ..History::default()
    }
}

impl Store {
    fn action(&mut self, id: u64) -> Action {
        let (key, value) = (self.rng.below(self.shape.keys), id + 1);
        let (version, _) = self.at(key, u64::MAX);
        // Sometimes an outdated version.
        let cas = Some(version.saturating_sub(u64::from(self.rng.below(4) == 0)));
        let index = self.index.saturating_sub(self.rng.below(20));
        let consistency = match self.rng.below(3) {
            _ if !self.shape.stale => Consistency::Linearizable,
            0 => Consistency::AtLeast { index },
            1 => Consistency::Bounded { millis: 100_000 },
            _ => Consistency::Stale,
        };
        match self.rng.below(20) {
            0..6 => Action::Put { key, value, cas: None },
            6..9 => Action::Put { key, value, cas },
            9 => Action::Delete { key },
            10..13 => Action::Get { key, consistency },
            _ => Action::Get { key, consistency: Consistency::Linearizable },
        }
    }

    /// Applies an operation and chooses its times.
    fn operate(&mut self, id: u64, action: Action) -> Operation {
        let is_write = !matches!(action, Action::Get { .. });
        let unknown = is_write && self.rng.below(1_000) < self.shape.unknown;
        // A write without response may take effect late, or never.
        let before = self.shape.at_once * if unknown { 10 } else { 1 };
        let outcome =
            if unknown && self.rng.below(2) == 0 { Outcome::Unknown } else { self.apply(&action) };
        let at_ns = (id + 1) * STEP_NS;
        let invoked_ns = at_ns.saturating_sub(1 + self.rng.below(before * STEP_NS));
        let returned_ns = at_ns + 1 + self.rng.below(self.shape.at_once * STEP_NS);
        Operation {
            id,
            client: id,
            node: 1 + self.rng.below(3),
            invoked_ns,
            returned_ns: (!unknown).then_some(returned_ns),
            action,
            outcome: if unknown { Outcome::Unknown } else { outcome },
        }
    }

    fn apply(&mut self, action: &Action) -> Outcome {
        match *action {
            Action::Put { key, value, cas } => {
                let (version, _) = self.at(key, u64::MAX);
                if cas.is_some_and(|cas| cas != version) {
                    return Outcome::CasMismatch;
                }
                self.set(key, (version + 1, Some(value)));
                self.ok(self.index, Some(version + 1), None)
            }
            Action::Delete { key } => {
                let (version, value) = self.at(key, u64::MAX);
                if value.is_some() {
                    self.set(key, (version, None));
                }
                self.ok(self.index, None, None)
            }
            Action::Get { key, consistency } => {
                let index = match consistency {
                    Consistency::Linearizable => self.index,
                    Consistency::AtLeast { index } => index,
                    _ => self.index.saturating_sub(self.rng.below(20)),
                };
                let (version, value) = self.at(key, index);
                let named = value.is_some() || self.shape.returns_deleted_version;
                self.ok(index, (version > 0 && named).then_some(version), value)
            }
            _ => unreachable!("no other action is generated"),
        }
    }

    fn ok(&self, index: u64, version: Option<u64>, value: Option<u64>) -> Outcome {
        Outcome::Ok(Seen {
            index: self.shape.indexes.then_some(index),
            version,
            value,
            ..Seen::default()
        })
    }

    fn at(&self, key: u64, index: u64) -> State {
        let states = self.secrets.get(&key);
        let state = states.and_then(|states| states.range(..=index).next_back());
        state.map_or((0, None), |(_, state)| *state)
    }

    fn set(&mut self, key: u64, state: State) {
        self.index += 1;
        let states = self.secrets.entry(key).or_default();
        states.insert(self.index, state);
    }
}

pub(crate) fn record(index: u64, term: u64, leader: u64, content: u64) -> LogRecord {
    LogRecord {
        index,
        term,
        leader,
        hash: format!("{content:x}"),
        payload: Payload::Transaction { id: format!("{content:x}"), writes: 1 },
    }
}

pub(crate) fn sample(node: u64, at_ns: u64) -> NodeSample {
    NodeSample {
        node,
        life: 1,
        at_ns,
        state: if node == 1 { NodeState::Leader } else { NodeState::Follower },
        sealed: false,
        term: 1,
        leader: None,
        committed: 0,
        applied: 0,
        digests: Vec::new(),
    }
}

/// Builds a history from lines such as `1 put 7 =3 cas=0 -> i5 v1`, separated by `;`: node, action, label of the secret,
/// token or credential, and the response. Without `->` the response is empty.
///
/// - Requests: `=3` value, `v2` version, `of=1` parent token; reads are linearizable unless `stale`, `least=5` (index)
///   or `age=100` (ms).
/// - Responses: `i5` index, `v1` version, `=3` value, `k7` listed secret, `age=100`, `local`; or an outcome such as
///   `denied`.
///
/// Operation `n` starts at 10 × (n + 1) ns, or at `from=`, and ends 5 ns later, or at `to=`.
pub(crate) fn history(script: &str) -> History {
    let steps = script.split(';').map(str::trim).filter(|step| !step.is_empty());
    History {
        operations: steps.zip(0..).map(|(step, id)| operation(step, id)).collect(),
        ended_ns: 1_000_000,
        ..History::default()
    }
}

fn field(words: &str, name: &str) -> Option<u64> {
    words.split(' ').filter_map(|word| word.strip_prefix(name)).find_map(|value| value.parse().ok())
}

fn operation(step: &str, id: u64) -> Operation {
    let (request, response) = step.split_once(" -> ").unwrap_or((step, ""));
    let words: Vec<&str> = request.split(' ').collect();
    let label = words.get(2).and_then(|word| word.parse().ok()).unwrap_or(0);
    let asked = |name: &str| field(request, name);
    let invoked_ns = asked("from=").unwrap_or(10 * (id + 1));
    let consistency = match (asked("least="), asked("age=")) {
        (Some(index), _) => Consistency::AtLeast { index },
        (_, Some(millis)) => Consistency::Bounded { millis },
        _ if words.contains(&"stale") => Consistency::Stale,
        _ => Consistency::Linearizable,
    };
    let outcome = outcome(response);
    let returned_ns = asked("to=").unwrap_or(invoked_ns + 5);
    Operation {
        id,
        client: id,
        node: words[0].parse().unwrap(),
        invoked_ns,
        returned_ns: (outcome != Outcome::Unknown).then_some(returned_ns),
        action: action(words[1], label, consistency, asked),
        outcome,
    }
}

fn action(
    verb: &str,
    label: u64,
    consistency: Consistency,
    asked: impl Fn(&str) -> Option<u64>,
) -> Action {
    let (key, token, credential) = (label, label, label);
    let kind = SingleUse::WrappingToken;
    match verb {
        "put" => Action::Put { key, value: asked("=").unwrap(), cas: asked("cas=") },
        "version" => Action::GetVersion { key, version: asked("v").unwrap(), consistency },
        "create" => Action::CreateToken { token, parent: asked("of=") },
        "get" => Action::Get { key, consistency },
        "delete" => Action::Delete { key },
        "list" => Action::List { consistency },
        "use" => Action::UseToken { token, consistency },
        "revoke" => Action::RevokeToken { token },
        "issue" => Action::Issue { credential, kind },
        "redeem" => Action::Redeem { credential, kind },
        "seal" => Action::Seal,
        "unseal" => Action::Unseal,
        _ => panic!("unknown action {verb}"),
    }
}

fn outcome(response: &str) -> Outcome {
    match response {
        "mismatch" => Outcome::CasMismatch,
        "denied" => Outcome::Denied,
        "sealed" => Outcome::Sealed,
        "unavailable" => Outcome::Unavailable,
        "unknown" => Outcome::Unknown,
        _ => Outcome::Ok(Seen {
            index: field(response, "i"),
            version: field(response, "v"),
            value: field(response, "="),
            keys: response
                .split(' ')
                .filter_map(|word| word.strip_prefix('k')?.parse().ok())
                .collect(),
            age_ms: field(response, "age="),
            local: response.split(' ').any(|word| word == "local"),
        }),
    }
}

/// Asserts that the verdict has a violation that contains these words, or is `Ok` if there are none.
pub(crate) fn expect(verdict: &Verdict, words: &str) {
    if words.is_empty() {
        assert_eq!(verdict.ruling, Ruling::Ok, "{verdict:#?}");
        return;
    }
    assert_eq!(verdict.ruling, Ruling::Violation, "{verdict:#?}");
    let mut found = verdict.violations.iter();
    assert!(found.any(|one| one.what.contains(words)), "{words}: {verdict:#?}");
}
