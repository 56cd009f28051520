//! Decides for each packet whether it is delivered, delayed or lost.

use crate::contract::Channel;
use holdfast_types::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;

/// A message, an answer or a frame on the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packet {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The channel of a message or answer; `None` for a frame of a stream.
    pub channel: Option<Channel>,
    /// True for the answer to a call.
    pub answer: bool,
    /// Its size in bytes.
    pub size: usize,
}

/// What happens to a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Deliver it after the link's delay.
    Deliver,
    /// Deliver it after the link's delay and this one.
    Delay(Duration),
    /// Lose it.
    Lose,
}

/// The rules for one direction between two nodes.
#[derive(Default)]
pub(super) struct Link {
    pub(super) cut: bool,
    pub(super) delay: Duration,
    pub(super) lose_every: u32,
    sent: u32,
}

/// A filter given by the test.
pub(super) type Filter = Box<dyn Fn(&Packet) -> Verdict + Send>;

/// The links that have rules.
#[derive(Default)]
pub(super) struct Links {
    rules: BTreeMap<(NodeId, NodeId), Link>,
    pub(super) filter: Option<Filter>,
}

impl Links {
    pub(super) fn link(&mut self, from: NodeId, to: NodeId) -> &mut Link {
        self.rules.entry((from, to)).or_default()
    }

    pub(super) fn reset(&mut self, a: NodeId, b: NodeId) {
        self.rules.remove(&(a, b));
        self.rules.remove(&(b, a));
    }

    pub(super) fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.rules.get(&(from, to)).is_some_and(|link| link.cut)
    }

    pub(super) fn delay_of(&self, from: NodeId, to: NodeId) -> Duration {
        self.rules.get(&(from, to)).map_or(Duration::ZERO, |link| link.delay)
    }

    /// The packet's delay, or `None` if it is lost.
    pub(super) fn judge(&mut self, packet: &Packet) -> Option<Duration> {
        let mut delay = Duration::ZERO;
        if let Some(link) = self.rules.get_mut(&(packet.from, packet.to)) {
            link.sent = link.sent.wrapping_add(1);
            let nth = link.lose_every > 0 && link.sent.is_multiple_of(link.lose_every);
            if link.cut || nth {
                return None;
            }
            delay = link.delay;
        }
        match self.filter.as_ref().map(|filter| filter(packet)) {
            None | Some(Verdict::Deliver) => Some(delay),
            Some(Verdict::Delay(more)) => Some(delay + more),
            Some(Verdict::Lose) => None,
        }
    }
}
