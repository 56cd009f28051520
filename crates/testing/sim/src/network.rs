//! The conditions of the virtual network. The delay and loss of every message are drawn from the seed, and every
//! directed link can be cut. Delays vary per message, so messages can overtake each other.

use crate::layout::Geography;
use crate::trace::Trace;
use holdfast_transport::{Channel, MemoryNetwork, Packet, Verdict};
use holdfast_types::NodeId;
use holdfast_workload::Rng;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Normal maximum delay in microseconds.
const NORMAL_DELAY_US: u64 = 3_000;

#[derive(Default)]
struct State {
    /// Directed links that are cut.
    cut: BTreeSet<(u64, u64)>,
    /// Directed links on which log entries and snapshots are late by this time, or are dropped (`None`).
    lagging: BTreeMap<(u64, u64), Option<Duration>>,
    /// Maximum message delay, unless it is the normal one.
    delay: Option<Duration>,
    /// Percentage of lost messages.
    loss_percent: u64,
    effects: Effects,
}

/// The numbers of affected messages so far.
#[derive(Clone, Default)]
pub(crate) struct Effects {
    /// Messages dropped by cut links.
    pub(crate) cut: BTreeMap<(u64, u64), u64>,
    /// Messages lost at random.
    pub(crate) lost: u64,
    /// Messages delayed by more than the normal maximum.
    pub(crate) late: u64,
    /// Messages with log entries or snapshots that lagging links delayed or dropped.
    pub(crate) lagged: u64,
    /// Messages that each node sent.
    pub(crate) sent: BTreeMap<u64, Traffic>,
    /// Messages that were sent to each node.
    pub(crate) received: BTreeMap<u64, Traffic>,
}

/// An amount of messages between nodes, without the overhead of QUIC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Requests, responses and frames of streams.
    pub messages: u64,
    /// Their total size.
    pub bytes: u64,
}

impl Traffic {
    const fn count(&mut self, bytes: usize) {
        self.messages += 1;
        self.bytes += bytes as u64;
    }
}

/// Controls the network conditions. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct NetworkConditions(Arc<Mutex<State>>);

impl NetworkConditions {
    /// Applies these conditions to every message of the network.
    pub(crate) fn attach(
        &self,
        network: &MemoryNetwork,
        seed: u64,
        geography: Geography,
        trace: &Trace,
    ) {
        let rng = Rng::new(seed, "network");
        let (this, trace) = (self.clone(), trace.clone());
        network.filter(move |packet| this.decide(packet, geography, &rng, &trace));
    }

    fn decide(&self, packet: &Packet, geography: Geography, rng: &Rng, trace: &Trace) -> Verdict {
        let (NodeId(from), NodeId(to)) = (packet.from, packet.to);
        let mut state = self.0.lock();
        let delay_max = state.delay.unwrap_or(Duration::from_micros(NORMAL_DELAY_US));
        let delay_max_us = u64::try_from(delay_max.as_micros()).unwrap_or(u64::MAX);
        let delay_us = rng.number(50..delay_max_us.max(51));
        let lost = rng.percent(state.loss_percent);
        let is_log = matches!(packet.channel, None | Some(Channel::Log)) && !packet.answer;
        let lag = state.lagging.get(&(from, to)).copied().filter(|_| is_log);
        let cut = state.cut.contains(&(from, to)) || lag == Some(None);
        let effects = &mut state.effects;
        effects.lagged += u64::from(lag.is_some());
        effects.sent.entry(from).or_default().count(packet.size);
        effects.received.entry(to).or_default().count(packet.size);
        let fate = if cut {
            *state.effects.cut.entry((from, to)).or_default() += 1;
            "cut"
        } else if lost {
            state.effects.lost += 1;
            "lost"
        } else {
            state.effects.late += u64::from(delay_us > NORMAL_DELAY_US);
            ""
        };
        drop(state);
        let what = match (packet.channel, packet.answer) {
            (Some(channel), false) => format!("{channel:?}"),
            (Some(channel), true) => format!("{channel:?} answered"),
            (None, _) => "frame".to_owned(),
        };
        let size = packet.size;
        trace.message(&format!("{from}>{to} {what} {size} B {delay_us} us {fate}"));
        if cut || lost {
            Verdict::Lose
        } else {
            let fixed = geography.one_way(from, to) + lag.flatten().unwrap_or_default();
            Verdict::Delay(fixed + Duration::from_micros(delay_us))
        }
    }

    pub(crate) fn effects(&self) -> Effects {
        self.0.lock().effects.clone()
    }

    /// Cuts directed links.
    pub(crate) fn cut(&self, links: impl IntoIterator<Item = (u64, u64)>) {
        self.0.lock().cut.extend(links);
    }

    /// Delays the log entries and snapshots on directed links, or drops them if there is no delay.
    pub(crate) fn lag(&self, links: &[(u64, u64)], delay: Option<Duration>) {
        let links = links.iter().map(|link| (*link, delay));
        self.0.lock().lagging.extend(links);
    }

    /// Sets the maximum message delay.
    pub(crate) fn set_delay(&self, delay: Duration) {
        self.0.lock().delay = Some(delay);
    }

    /// Sets the percentage of lost messages.
    pub(crate) fn set_loss(&self, percent: u64) {
        self.0.lock().loss_percent = percent;
    }

    /// Restores normal conditions.
    pub(crate) fn clear(&self) {
        let mut state = self.0.lock();
        let effects = std::mem::take(&mut state.effects);
        *state = State { effects, ..State::default() };
    }
}
