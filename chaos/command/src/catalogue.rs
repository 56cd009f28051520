//! All faults that scenarios can use: effect, parameters and cost for the cluster.

use crate::faults::data::{self, CutPower, FillDisk, HangDisk, LyingSync};
use crate::faults::process::{Group as ControlGroup, Limit, Pause};
use crate::faults::relay::Rule;
use crate::faults::shim::ShimFault;
use crate::faults::{Effect, Evidence, Target};
use crate::human_duration::HumanDuration;
use rustix::io::Errno;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// Parameters of a fault in a scenario, by name.
pub(crate) type Params = BTreeMap<String, Value>;

/// What a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Group {
    /// The server process.
    Process,
    /// The links between nodes.
    Network,
    /// The data directory and its disk.
    Disk,
    /// The wall clock of the process.
    Clock,
}

/// Which nodes count as broken while a fault is active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Cost {
    /// None: the cluster must keep working.
    Nothing,
    /// The targets, until the fault is healed.
    #[serde(rename = "struck")]
    Targets,
    /// The targets, for good: they may have lost acknowledged data and must not vote again.
    Lost,
    /// The smaller side of a partition.
    Cut,
}

/// What a fault does.
pub(crate) enum Action {
    /// Ends the process with SIGKILL.
    Kill,
    /// The same, and then asks the leader at once to demote another follower.
    KillAndDemote,
    /// See [`crate::faults::names::DeadAddress`].
    DeadAddress,
    /// Kills the process, and starts it with failing reads. A running node reads mostly from its caches.
    FailReads,
    /// Makes a follower need the leader's snapshot. The target is the leader if that is damaged, and else the follower.
    SendSnapshot { is_damaged: bool },
    /// Ends the process with SIGTERM. It must exit properly.
    Stop,
    /// Changes the data of a stopped node, for good. The last argument is a random number.
    Change(fn(&Target, &Params, u64) -> anyhow::Result<Evidence>),
    /// Affects a running node until it is healed.
    Affect(fn(&Target, &Params) -> anyhow::Result<Box<dyn Effect>>),
    /// Applies a rule to the links for which the function returns true, given all nodes, the targets, sender and receiver.
    Link(fn(&Params) -> Rule, fn(&[u64], &[u64], u64, u64) -> bool),
}

/// A fault.
#[derive(Serialize)]
pub(crate) struct Fault {
    /// Name in scenarios.
    pub(crate) name: &'static str,
    pub(crate) group: Group,
    pub(crate) cost: Cost,
    pub(crate) about: &'static str,
    pub(crate) params: &'static [&'static Param],
    /// Whether it needs disk images (`disk = "image"`).
    pub(crate) image: bool,
    /// Whether it needs nodes that run with the shim.
    pub(crate) shim: bool,
    #[serde(skip)]
    pub(crate) action: Action,
}

impl Fault {
    /// Whether affected nodes may exit by themselves or answer with internal errors, because they cannot read, write or
    /// allocate.
    pub(crate) fn causes_errors(&self) -> bool {
        self.group == Group::Disk || matches!(self.name, "memory-pressure" | "fd-exhaustion")
    }

    const fn with(mut self, params: &'static [&'static Param]) -> Self {
        self.params = params;
        self
    }

    const fn on_image(mut self) -> Self {
        self.image = true;
        self
    }

    const fn by_shim(mut self) -> Self {
        self.shim = true;
        self
    }
}

const fn fault(
    name: &'static str,
    group: Group,
    cost: Cost,
    about: &'static str,
    action: Action,
) -> Fault {
    Fault { name, group, cost, about, params: &[], image: false, shim: false, action }
}

const fn process(name: &'static str, about: &'static str, action: Action) -> Fault {
    fault(name, Group::Process, Cost::Targets, about, action)
}

const fn disk(name: &'static str, about: &'static str, action: Action) -> Fault {
    fault(name, Group::Disk, Cost::Targets, about, action)
}

/// Damages the data of its targets for good.
const fn damage(name: &'static str, about: &'static str, action: Action) -> Fault {
    fault(name, Group::Disk, Cost::Lost, about, action)
}

/// Blocks all packets of some links.
const fn partition(
    name: &'static str,
    cost: Cost,
    about: &'static str,
    cuts: fn(&[u64], &[u64], u64, u64) -> bool,
) -> Fault {
    let action = Action::Link(|_| Rule::cut(), cuts);
    fault(name, Group::Network, cost, about, action)
}

/// All faults, by group.
pub(crate) static ALL: &[Fault] = &[
    process(
        "kill",
        "SIGKILL; the node is then restarted and unsealed",
        Action::Kill,
    ),
    process(
        "purged-log",
        "kills a follower, writes 320 MiB so that it needs a Raft snapshot, and restarts it",
        Action::SendSnapshot { is_damaged: false },
    ),
    process(
        "kill-and-demote",
        "SIGKILL, followed at once by a request to demote another follower",
        Action::KillAndDemote,
    ),
    process(
        "stop",
        "SIGTERM, as in a planned restart; the node is then restarted and unsealed",
        Action::Stop,
    ),
    process(
        "pause",
        "SIGSTOP, later SIGCONT",
        Action::Affect(|target, _| Ok(Box::new(Pause(target.process()?)))),
    ),
    process(
        "freeze",
        "stops all threads with a control group",
        Action::Affect(|target, _| Ok(Box::new(ControlGroup::freeze(target.process()?)))),
    ),
    process(
        "cpu-starved",
        "limits CPU time",
        Action::Affect(|target, params| {
            let (share, period) = (SHARE.of(params), PERIOD.time(params));
            let group = ControlGroup::starve(target.process()?, share, period);
            Ok(Box::new(group))
        }),
    )
    .with(&[&SHARE, &PERIOD]),
    process(
        "memory-pressure",
        "limits further memory allocations",
        Action::Affect(|target, params| {
            let bytes = MIB.whole(params).unsigned_abs() << 20;
            Ok(Box::new(Limit::memory(target.process()?, bytes)))
        }),
    )
    .with(&[&MIB]),
    process(
        "fd-exhaustion",
        "limits further file descriptors",
        Action::Affect(|target, params| {
            let left = DESCRIPTORS.whole(params).unsigned_abs();
            Ok(Box::new(Limit::descriptors(target.process()?, left)))
        }),
    )
    .with(&[&DESCRIPTORS]),
    partition(
        "isolate",
        Cost::Cut,
        "blocks all packets to and from the target",
        |_, targets, from, to| targets.contains(&from) || targets.contains(&to),
    ),
    partition(
        "halves",
        Cost::Cut,
        "separates the target from all other nodes",
        |_, targets, from, to| targets.contains(&from) != targets.contains(&to),
    ),
    partition(
        "one-way-in",
        Cost::Cut,
        "blocks all packets to the target",
        |_, targets, _, to| targets.contains(&to),
    ),
    partition(
        "one-way-out",
        Cost::Cut,
        "blocks all packets from the target",
        |_, targets, from, _| targets.contains(&from),
    ),
    partition(
        "bridge",
        Cost::Nothing,
        "splits the other nodes in two sides that only the target can reach",
        is_split_by_bridge,
    ),
    partition(
        "ring",
        Cost::Nothing,
        "every node reaches a majority, but no two nodes the same one",
        |all, _, from, to| is_far_on_ring(all, from, to),
    ),
    fault(
        "flaky",
        Group::Network,
        Cost::Nothing,
        "delays, drops, duplicates, corrupts and reorders packets on all links of the target",
        Action::Link(
            |params| Rule {
                cut: false,
                delay: DELAY.time(params),
                jitter: JITTER.time(params),
                loss: LOSS.of(params),
                duplicate: DUPLICATE.of(params),
                corrupt: CORRUPT.of(params),
                reorder: REORDER.of(params),
            },
            |_, targets, from, to| targets.contains(&from) || targets.contains(&to),
        ),
    )
    .with(&[&DELAY, &JITTER, &LOSS, &DUPLICATE, &CORRUPT, &REORDER]),
    fault(
        "dead-address",
        Group::Network,
        Cost::Nothing,
        "the names of the target's peers get a second address, which does not answer",
        Action::DeadAddress,
    ),
    disk(
        "power-cut",
        "discards unsynced data; the node is then restarted and unsealed",
        Action::Affect(|target, _| Ok(Box::new(CutPower(target.disk()?)))),
    )
    .on_image(),
    disk(
        "full-disk",
        "no free space",
        Action::Affect(|target, _| Ok(Box::new(FillDisk(target.disk()?)))),
    )
    .on_image(),
    disk(
        "hung-disk",
        "blocks all writes",
        Action::Affect(|target, _| Ok(Box::new(HangDisk::new(target.disk()?)))),
    )
    .on_image(),
    fault(
        "slow-disk",
        Group::Disk,
        Cost::Nothing,
        "slows every sync",
        Action::Affect(|target, params| {
            let delay = SYNC_DELAY.time(params);
            Ok(Box::new(ShimFault::slow_syncs(target, delay)?))
        }),
    )
    .with(&[&SYNC_DELAY])
    .by_shim(),
    disk(
        "io-error",
        "writes and syncs fail with EIO; the node exits and is then restarted and unsealed",
        Action::Affect(|target, _| Ok(Box::new(ShimFault::failed_calls(target, Errno::IO)?))),
    )
    .by_shim(),
    disk(
        "read-error",
        "kills the node and starts it while reads fail with EIO; it exits and is then restarted and unsealed",
        Action::FailReads,
    )
    .by_shim(),
    disk(
        "no-space",
        "writes fail with ENOSPC, without a disk image; the node exits and is then restarted and unsealed",
        Action::Affect(|target, _| Ok(Box::new(ShimFault::failed_calls(target, Errno::NOSPC)?))),
    )
    .by_shim(),
    disk(
        "torn-write",
        "writes only half of one buffer; the node exits and is then restarted and unsealed",
        Action::Affect(|target, _| Ok(Box::new(ShimFault::torn_write(target)?))),
    )
    .by_shim(),
    damage(
        "bit-flip",
        "kills the node, flips bits in one of its files and restarts it",
        Action::Change(|target, params, seed| {
            let bits = usize::try_from(BITS.whole(params))?;
            data::flip_bits(target, FILE.word(params), bits, seed)
        }),
    )
    .with(&[&FILE, &BITS]),
    damage(
        "damaged-snapshot",
        "does `purged-log` to a follower, and flips a bit in the leader's snapshot and state before it returns",
        Action::SendSnapshot { is_damaged: true },
    ),
    damage(
        "rolled-back-disk",
        "kills the node, restores an older image of its disk and restarts it",
        Action::Change(|target, _, _| data::roll_back(target)),
    )
    .on_image(),
    damage(
        "wiped-disk",
        "kills the node, empties its data directory and restarts it",
        Action::Change(|target, _, _| data::wipe(target)),
    ),
    damage(
        "lying-sync",
        "syncs report success without writing, then the power is cut; loses acknowledged data and tests the checkers",
        Action::Affect(|target, _| {
            Ok(Box::new(LyingSync {
                ignored: ShimFault::ignored_syncs(target)?,
                cut: CutPower(target.disk()?),
            }))
        }),
    )
    .on_image()
    .by_shim(),
    fault(
        "clock-jump",
        Group::Clock,
        Cost::Nothing,
        "the wall clock jumps, and jumps back when healed",
        Action::Affect(|target, params| {
            let offset_s = OFFSET_S.whole(params);
            Ok(Box::new(ShimFault::clock(target, offset_s, 1.0)?))
        }),
    )
    .with(&[&OFFSET_S])
    .by_shim(),
    fault(
        "clock-drift",
        Group::Clock,
        Cost::Nothing,
        "the wall clock runs at another speed; timers are unaffected",
        Action::Affect(|target, params| {
            let speed = SPEED.of(params);
            Ok(Box::new(ShimFault::clock(target, 0, speed)?))
        }),
    )
    .with(&[&SPEED])
    .by_shim(),
];

/// Finds a fault by name.
pub(crate) fn find(name: &str) -> Option<&'static Fault> {
    ALL.iter().find(|fault| fault.name == name)
}

/// Whether two nodes are on different sides of a target.
fn is_split_by_bridge(all: &[u64], targets: &[u64], from: u64, to: u64) -> bool {
    targets.iter().any(|middle| {
        let mut others: Vec<u64> = all.to_vec();
        others.retain(|node| node != middle);
        let (one, _) = others.split_at(others.len() / 2);
        from != *middle && to != *middle && one.contains(&from) != one.contains(&to)
    })
}

/// Whether two nodes are not among each other's nearest neighbours on a ring. With three nodes, this is so for one pair.
fn is_far_on_ring(all: &[u64], from: u64, to: u64) -> bool {
    let place = |node| all.iter().position(|other| *other == node).unwrap_or(0);
    let (apart, count) = (place(from).abs_diff(place(to)), all.len());
    if count == 3 {
        return apart == 2;
    }
    // The node itself and `reach` neighbours on each side are the smallest majority, or one more.
    let reach = (count / 2).div_ceil(2);
    apart.min(count - apart) > reach
}

/// A parameter of faults.
pub(crate) struct Param {
    pub(crate) name: &'static str,
    /// Meaning, with the unit.
    pub(crate) about: &'static str,
    form: Form,
    /// Range and default. Times are in milliseconds. Words have none: the first one is the default.
    least: f64,
    most: f64,
    default: f64,
}

enum Form {
    Number,
    Whole,
    Time,
    Word(&'static [&'static str]),
}

const fn param(
    name: &'static str,
    about: &'static str,
    form: Form,
    [least, most, default]: [f64; 3],
) -> Param {
    Param { name, about, form, least, most, default }
}

/// Longer than any fault lasts.
const LONG_MS: f64 = 600_000.0;
/// 200 years, so that nanoseconds fit in 64 bits.
const LONG_S: f64 = 200.0 * 366.0 * 86_400.0;

static DELAY: Param = param("delay", "delay of each packet", Form::Time, [0.0, LONG_MS, 0.0]);
static JITTER: Param = param(
    "jitter",
    "maximum additional random delay of each packet; can reorder packets",
    Form::Time,
    [0.0, LONG_MS, 0.0],
);
static LOSS: Param = share("loss", "share of dropped packets");
static DUPLICATE: Param = share("duplicate", "share of duplicated packets");
static CORRUPT: Param = share("corrupt", "share of packets with flipped bits");
static REORDER: Param =
    share("reorder", "share of packets held back until later ones have arrived");
static SYNC_DELAY: Param = param("delay", "delay of each sync", Form::Time, [1.0, LONG_MS, 200.0]);
static SHARE: Param = param(
    "share",
    "CPU time that remains, as a share of one processor",
    Form::Number,
    [0.02, 1.0, 0.1],
);
static PERIOD: Param = param(
    "period",
    "interval in which that share is granted; the process stops for the rest of it",
    Form::Time,
    [50.0, 1_000.0, 50.0],
);
static MIB: Param =
    param("mib", "memory that can still be allocated, MiB", Form::Whole, [0.0, 1_048_576.0, 4.0]);
static DESCRIPTORS: Param = param(
    "descriptors",
    "file descriptors that can still be opened",
    Form::Whole,
    [0.0, 1_048_576.0, 0.0],
);
static FILE: Param = param(
    "file",
    "file to damage",
    Form::Word(&["log", "table", "log-manifest", "state-manifest", "watermark"]),
    [0.0; 3],
);
static BITS: Param = param("bits", "number of flipped bits", Form::Whole, [1.0, 4_096.0, 1.0]);
static OFFSET_S: Param = param(
    "offset_s",
    "offset of the clock, seconds; negative: back",
    Form::Whole,
    [-LONG_S, LONG_S, 3_600.0],
);
static SPEED: Param =
    param("speed", "speed of the clock; 1 is normal", Form::Number, [0.0, 100.0, 2.0]);

const fn share(name: &'static str, about: &'static str) -> Param {
    param(name, about, Form::Number, [0.0, 1.0, 0.0])
}

impl Param {
    fn read(&self, given: &Value) -> Option<f64> {
        let number = match self.form {
            Form::Number => given.as_f64(),
            Form::Whole => given.as_f64().filter(|number| number.fract() == 0.0),
            Form::Time => {
                let time: HumanDuration = given.as_str()?.parse().ok()?;
                Some(time.0.as_secs_f64() * 1000.0)
            }
            Form::Word(words) => words.contains(&given.as_str()?).then_some(0.0),
        };
        number.filter(|number| (self.least..=self.most).contains(number))
    }

    /// The given value, else the default.
    fn of(&self, params: &Params) -> f64 {
        params.get(self.name).and_then(|given| self.read(given)).unwrap_or(self.default)
    }

    #[expect(clippy::cast_possible_truncation, reason = "a whole number in the range")]
    fn whole(&self, params: &Params) -> i64 {
        self.of(params) as i64
    }

    fn time(&self, params: &Params) -> Duration {
        Duration::from_secs_f64(self.of(params) / 1000.0)
    }

    fn word<'a>(&self, params: &'a Params) -> &'a str {
        match (params.get(self.name), &self.form) {
            (Some(Value::String(given)), _) => given,
            (_, Form::Word([first, ..])) => first,
            _ => "",
        }
    }

    /// A number as scenarios contain it.
    #[expect(clippy::cast_possible_truncation, reason = "a whole number in the range")]
    fn written(&self, number: f64) -> Value {
        match self.form {
            Form::Number => json!(number),
            Form::Whole => json!(number as i64),
            Form::Time => json!(HumanDuration(Duration::from_secs_f64(number / 1000.0))),
            Form::Word(words) => json!(words.first()),
        }
    }

    pub(crate) fn least(&self) -> Value {
        self.written(self.least)
    }

    pub(crate) fn default(&self) -> Value {
        self.written(self.default)
    }

    /// The allowed values.
    pub(crate) fn allowed(&self) -> String {
        match self.form {
            Form::Word(words) => format!("one of {}", words.join(", ")),
            _ => format!("{} to {}", self.least(), self.written(self.most)).replace('"', ""),
        }
    }

    /// Whether the value is allowed, if there is one.
    pub(crate) fn accepts(&self, params: &Params) -> bool {
        let given = params.get(self.name);
        given.is_none_or(|given| self.read(given).is_some())
    }
}

impl Serialize for Param {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut json = json!({ "name": self.name, "about": self.about, "default": self.default() });
        if let Form::Word(words) = self.form {
            json["one_of"] = json!(words);
        } else {
            json["least"] = self.least();
            json["most"] = self.written(self.most);
        }
        json.serialize(to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The links that a network fault affects if its target is the second node.
    fn affected(name: &str, count: u64) -> Vec<(u64, u64)> {
        let Action::Link(_, affects) = find(name).unwrap().action else {
            panic!("{name} is not a network fault");
        };
        let all: Vec<u64> = (1..=count).collect();
        let pairs = all.iter().flat_map(|from| all.iter().map(move |to| (*from, *to)));
        pairs.filter(|(from, to)| from != to && affects(&all, &[2], *from, *to)).collect()
    }

    #[test]
    fn network_faults_affect_the_expected_links() {
        for (name, links) in [
            ("isolate", &[(1, 2), (2, 1), (2, 3), (3, 2)][..]),
            ("halves", &[(1, 2), (2, 1), (2, 3), (3, 2)]),
            ("flaky", &[(1, 2), (2, 1), (2, 3), (3, 2)]),
            ("one-way-in", &[(1, 2), (3, 2)]),
            ("one-way-out", &[(2, 1), (2, 3)]),
            ("bridge", &[(1, 3), (3, 1)]),
            ("ring", &[(1, 3), (3, 1)]),
        ] {
            assert_eq!(affected(name, 3), links, "{name}");
        }
    }

    #[test]
    fn ring_leaves_every_node_a_majority() {
        for count in 3..=9 {
            let cut = affected("ring", count);
            assert!(!cut.is_empty(), "{count} nodes: nothing is cut");
            for node in 1..=count {
                let lost = cut.iter().filter(|(from, _)| *from == node).count() as u64;
                assert!((count - lost) * 2 > count, "{count} nodes: {node} reaches too few");
            }
        }
    }

    #[test]
    fn parameters_accept_their_default_and_only_their_range() {
        for param in ALL.iter().flat_map(|fault| fault.params) {
            let with = |value: Value| Params::from([(param.name.to_owned(), value)]);
            let default = with(param.default());
            assert!(param.accepts(&default), "{}", param.name);
            assert_eq!(param.of(&default), param.default, "{}", param.name);
            assert!(param.accepts(&with(param.least())), "{}", param.name);
            for wrong in [json!(1e18), json!("x"), json!("1000h")] {
                assert!(!param.accepts(&with(wrong)), "{}", param.name);
            }
        }
    }
}
