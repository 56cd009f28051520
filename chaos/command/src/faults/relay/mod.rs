//! A UDP relay between nodes. It delays, drops, duplicates, changes and records packets.
//!
//! Each node has an address that belongs to the relay, and its peers know only that one. A packet from node m to the
//! address of n is sent on from the socket of the pair (m, n) to where n listens. The reply of n arrives at that socket and
//! is sent to m from n's address. So the receiving socket tells connection and direction. This needs n² sockets.
//!
//! - After a fault was installed, no packet passes a link that it cuts.
//! - Random decisions depend on the seed, with an independent sequence per link.

#[cfg(test)]
mod tests;

use super::{Effect, Evidence};
use anyhow::{Context, ensure};
use parking_lot::Mutex;
use rustix::net::sockopt::{set_socket_recv_buffer_size, set_socket_recv_buffer_size_force};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::UdpSocket;
use tokio::runtime::Runtime;
use tokio::sync::Notify;

/// Size of a receive buffer, for bursts during a snapshot. Without privileges the system's limit applies.
const BUFFER_BYTES: usize = 8 << 20;
/// Maximum size of a UDP packet.
const PACKET_BYTES_MAX: usize = 1 << 16;
/// Maximum number of delayed packets per link. Further ones are dropped.
const WAITING_MAX: usize = 8_192;
/// Maximum size of the recording.
const RECORDED_BYTES_MAX: usize = 2 << 30;
/// Delay of a reordered packet.
const HELD_BACK: Duration = Duration::from_millis(5);
/// Maximum number of flipped bits per packet.
const BITS_FLIPPED_MAX: usize = 3;

/// What happens to the packets of a link. The default is nothing. Shares are from 0 to 1.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Rule {
    /// Whether all packets are blocked.
    pub(crate) cut: bool,
    /// Delay of every packet.
    pub(crate) delay: Duration,
    /// Maximum additional random delay of each packet, which can reorder them.
    pub(crate) jitter: Duration,
    /// Share of dropped packets.
    pub(crate) loss: f64,
    /// Share of packets that are sent twice.
    pub(crate) duplicate: f64,
    /// Share of packets with flipped bits.
    pub(crate) corrupt: f64,
    /// Share of packets that are held back until later ones have arrived.
    pub(crate) reorder: f64,
}

/// Numbers of packets: those with each of the effects, and the received ones.
type Counts = [u64; 7];
const EFFECTS: [&str; 6] = ["cut", "delayed", "lost", "duplicated", "corrupted", "reordered"];
const CUT: usize = 0;
const DELAYED: usize = 1;
const LOST: usize = 2;
const DUPLICATED: usize = 3;
const CORRUPTED: usize = 4;
const REORDERED: usize = 5;
const RECEIVED: usize = 6;

impl Rule {
    pub(crate) fn cut() -> Self {
        Self { cut: true, ..Self::default() }
    }

    /// Both rules: delays add up, and chances are independent.
    fn and(self, other: Self) -> Self {
        let either = |one: f64, two: f64| one + two - one * two;
        Self {
            cut: self.cut || other.cut,
            delay: self.delay + other.delay,
            jitter: self.jitter + other.jitter,
            loss: either(self.loss, other.loss),
            duplicate: either(self.duplicate, other.duplicate),
            corrupt: either(self.corrupt, other.corrupt),
            reorder: either(self.reorder, other.reorder),
        }
    }

    /// Which effects it has.
    fn effects(&self) -> [bool; EFFECTS.len()] {
        if self.cut {
            // Blocked packets cannot be affected by anything else.
            return [true, false, false, false, false, false];
        }
        let delays = !(self.delay + self.jitter).is_zero();
        let [loss, duplicate, corrupt, reorder] =
            [self.loss, self.duplicate, self.corrupt, self.reorder].map(|share| share > 0.0);
        [false, delays, loss, duplicate, corrupt, reorder]
    }
}

/// A directed link.
struct Link {
    /// The permanent rule, under 0, and those of active faults.
    rules: BTreeMap<u64, Rule>,
    counts: Counts,
    /// Number of delayed packets.
    waiting: usize,
    rng: fastrand::Rng,
}

impl Link {
    fn rule(&self) -> Rule {
        self.rules.values().copied().fold(Rule::default(), Rule::and)
    }

    /// When a packet is sent on: never, once or twice. May flip bits in it.
    fn decide(&mut self, packet: &mut [u8], now: Instant) -> [Option<Instant>; 2] {
        let rule = self.rule();
        self.counts[RECEIVED] += 1;
        if rule.cut {
            self.counts[CUT] += 1;
            return [None, None];
        }
        let mut happens = |effect: usize, share: f64| {
            let happens = share > 0.0 && self.rng.f64() < share;
            self.counts[effect] += u64::from(happens);
            happens
        };
        if happens(LOST, rule.loss) {
            return [None, None];
        }
        let is_corrupt = happens(CORRUPTED, rule.corrupt);
        let is_held_back = happens(REORDERED, rule.reorder);
        let is_doubled = happens(DUPLICATED, rule.duplicate);
        let mut later = || now + rule.delay + rule.jitter.mul_f64(self.rng.f64());
        let (mut first, second) = (later(), is_doubled.then(&mut later));
        self.counts[DELAYED] += u64::from(first > now);
        if is_held_back {
            first += HELD_BACK;
        }
        if is_corrupt && !packet.is_empty() {
            // Distinct bits, because flipping one twice would restore it.
            let bits = packet.len() * 8;
            let (start, count) = (self.rng.usize(..bits), self.rng.usize(1..=BITS_FLIPPED_MAX));
            for bit in (0..count).map(|next| (start + next * 7) % bits) {
                packet[bit / 8] ^= 1 << (bit % 8);
            }
        }
        [Some(first), second]
    }
}

/// A delayed packet.
struct Waiting {
    link: usize,
    socket: usize,
    to: SocketAddr,
    packet: Box<[u8]>,
}

/// A file with all packets, for the search for secrets when all of them are known.
struct Recording {
    path: PathBuf,
    file: BufWriter<File>,
    bytes: usize,
    /// Number of packets that are not in the file.
    missed: u64,
    has_failed: bool,
}

impl Recording {
    fn add(&mut self, packet: &[u8]) {
        if self.bytes + packet.len() > RECORDED_BYTES_MAX {
            self.missed += 1;
            return;
        }
        self.bytes += packet.len();
        // With a separator, so that no secret is found across two packets.
        let written = self.file.write_all(packet).and_then(|()| self.file.write_all(b"\n--\n"));
        self.has_failed |= written.is_err();
    }
}

struct State {
    /// Index: `sender * nodes + receiver`.
    links: Vec<Link>,
    /// By time, then in the order of arrival.
    waiting: BTreeMap<(Instant, u64), Waiting>,
    arrivals: u64,
    faults: u64,
    recording: Recording,
}

struct Inner {
    /// Ids of the nodes, and where they listen.
    nodes: Vec<(u64, SocketAddr)>,
    /// Index: `m * nodes + n` for the pair (m, n). The address of a node is that of the socket from it to itself.
    sockets: Vec<UdpSocket>,
    state: Mutex<State>,
    /// Notified when a packet is due earlier than expected.
    is_rescheduled: Notify,
}

/// A running relay. Dropping it closes its sockets.
pub(crate) struct Relay {
    inner: Arc<Inner>,
    _background: Background,
}

/// A thread of its own, so that clients of the harness do not slow the nodes down.
struct Background(Option<Runtime>);

impl Drop for Background {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Relay {
    /// Starts a relay for nodes that listen on these loopback addresses. `distance` is the permanent rule of the link from
    /// one node to another. All packets are recorded in a file.
    pub(crate) fn start(
        nodes: &[(u64, SocketAddr)],
        seed: u64,
        distance: impl Fn(u64, u64) -> Rule,
        recording: &Path,
    ) -> anyhow::Result<Self> {
        let pairs =
            || nodes.iter().flat_map(move |from| nodes.iter().map(move |to| (from.0, to.0)));
        let link = |(from, to): (u64, u64)| Link {
            rules: BTreeMap::from([(0, distance(from, to))]),
            counts: Counts::default(),
            waiting: 0,
            rng: fastrand::Rng::with_seed(
                seed ^ ((from << 32) | to).wrapping_mul(0x9e37_79b9_7f4a_7c15),
            ),
        };
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("relay")
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        let _background = Background(Some(runtime));
        let context = handle.enter();
        let sockets: anyhow::Result<_> = pairs().map(|_| open()).collect();
        drop(context);
        let file = File::create(recording).context("creating a file for packets")?;
        let inner = Arc::new(Inner {
            nodes: nodes.to_vec(),
            sockets: sockets.context("opening the sockets of the relay")?,
            state: Mutex::new(State {
                links: pairs().map(link).collect(),
                waiting: BTreeMap::new(),
                arrivals: 0,
                faults: 0,
                recording: Recording {
                    path: recording.to_owned(),
                    file: BufWriter::with_capacity(1 << 18, file),
                    bytes: 0,
                    missed: 0,
                    has_failed: false,
                },
            }),
            is_rescheduled: Notify::new(),
        });
        for socket in 0..inner.sockets.len() {
            handle.spawn(Arc::clone(&inner).read(socket));
        }
        handle.spawn(Arc::clone(&inner).send_delayed());
        Ok(Self { inner, _background })
    }

    /// The address at which peers reach a node.
    pub(crate) fn address(&self, node: u64) -> anyhow::Result<SocketAddr> {
        let nodes = &self.inner.nodes;
        let place = nodes
            .iter()
            .position(|(id, _)| *id == node)
            .with_context(|| format!("there is no node {node}"))?;
        Ok(self.inner.sockets[place * (nodes.len() + 1)].local_addr()?)
    }

    /// The file with all packets, and the number of those that did not fit.
    pub(crate) fn recorded(&self) -> anyhow::Result<(PathBuf, u64)> {
        let recording = &mut self.inner.state.lock().recording;
        let flushed = recording.file.flush().is_ok();
        ensure!(flushed && !recording.has_failed, "packets could not be recorded");
        Ok((recording.path.clone(), recording.missed))
    }

    /// A fault that applies a rule to the links for which `affects` returns true, given sender and receiver.
    pub(crate) fn fault(&self, rule: Rule, affects: impl Fn(u64, u64) -> bool) -> LinkFault {
        let nodes = &self.inner.nodes;
        let pairs = nodes.iter().flat_map(move |from| nodes.iter().map(move |to| (from.0, to.0)));
        let links = pairs.enumerate().filter(|(_, (from, to))| from != to && affects(*from, *to));
        LinkFault {
            relay: Arc::clone(&self.inner),
            rule,
            links: links.map(|(place, _)| place).collect(),
            number: 0,
            before: Counts::default(),
        }
    }
}

fn open() -> anyhow::Result<UdpSocket> {
    let socket = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.set_nonblocking(true)?;
    set_socket_recv_buffer_size_force(&socket, BUFFER_BYTES)
        .or_else(|_| set_socket_recv_buffer_size(&socket, BUFFER_BYTES))?;
    Ok(UdpSocket::from_std(socket)?)
}

impl Inner {
    async fn read(self: Arc<Self>, socket: usize) {
        let mut buffer = vec![0; PACKET_BYTES_MAX];
        loop {
            if let Ok((length, source)) = self.sockets[socket].recv_from(&mut buffer).await {
                self.on_packet(socket, source, &mut buffer[..length]);
            }
        }
    }

    fn on_packet(&self, socket: usize, source: SocketAddr, packet: &mut [u8]) {
        let nodes = self.nodes.len();
        let (one, other) = (socket / nodes, socket % nodes);
        let (from, to, socket) = if one == other {
            let sender = self.nodes.iter().position(|(_, listens)| *listens == source);
            let Some(sender) = sender else {
                return;
            };
            (sender, other, sender * nodes + other)
        } else {
            (other, one, other * (nodes + 1))
        };
        let now = Instant::now();
        let (link, to) = (from * nodes + to, self.nodes[to].1);
        // Send while holding the lock, so that nothing passes a link after it was cut.
        let mut state = self.state.lock();
        state.recording.add(packet);
        let first = state.waiting.first_key_value().map(|(due, _)| *due);
        for due in state.links[link].decide(packet, now).into_iter().flatten() {
            if due <= now {
                // A full buffer drops the packet, as in a network.
                drop(self.sockets[socket].try_send_to(packet, to));
            } else if state.links[link].waiting < WAITING_MAX {
                state.links[link].waiting += 1;
                state.arrivals += 1;
                let place = (due, state.arrivals);
                let packet = Box::from(&*packet);
                let waiting = Waiting { link, socket, to, packet };
                state.waiting.insert(place, waiting);
            }
        }
        if state.waiting.first_key_value().map(|(due, _)| *due) != first {
            self.is_rescheduled.notify_one();
        }
    }

    async fn send_delayed(self: Arc<Self>) {
        loop {
            let next = self.send_due(Instant::now());
            let rescheduled = self.is_rescheduled.notified();
            match next {
                None => rescheduled.await,
                Some(due) => tokio::select! {
                    () = rescheduled => {}
                    () = tokio::time::sleep_until(due.into()) => {}
                },
            }
        }
    }

    /// Sends all due packets, unless their link was cut meanwhile. Returns when the next one is due.
    fn send_due(&self, now: Instant) -> Option<Instant> {
        let mut state = self.state.lock();
        while let Some(next) = state.waiting.first_entry() {
            if next.key().0 > now {
                return Some(next.key().0);
            }
            let one = next.remove();
            let link = &mut state.links[one.link];
            link.waiting -= 1;
            if link.rule().cut {
                link.counts[CUT] += 1;
            } else {
                drop(self.sockets[one.socket].try_send_to(&one.packet, one.to));
            }
        }
        None
    }
}

/// A rule for some links.
pub(crate) struct LinkFault {
    relay: Arc<Inner>,
    rule: Rule,
    links: Vec<usize>,
    number: u64,
    before: Counts,
}

impl LinkFault {
    /// Whether there is no link for the rule.
    pub(crate) fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    fn counts(&self, state: &State) -> Counts {
        let mut sum = Counts::default();
        for link in &self.links {
            for (sum, count) in sum.iter_mut().zip(state.links[*link].counts) {
                *sum += count;
            }
        }
        sum
    }
}

impl Effect for LinkFault {
    fn install(&mut self) -> anyhow::Result<()> {
        let mut state = self.relay.state.lock();
        state.faults += 1;
        self.number = state.faults;
        self.before = self.counts(&state);
        for link in &self.links {
            state.links[*link].rules.insert(self.number, self.rule);
        }
        Ok(())
    }

    /// Effective if each effect of the rule has affected a packet.
    fn verify(&mut self) -> anyhow::Result<Evidence> {
        let now = self.counts(&self.relay.state.lock());
        let since: Vec<u64> =
            now.iter().zip(self.before).map(|(now, before)| now - before).collect();
        let effects = EFFECTS.iter().zip(&since).zip(self.rule.effects());
        let wanted = effects.filter_map(|(seen, is_wanted)| is_wanted.then_some(seen));
        let (mut effective, mut text) = (self.rule != Rule::default(), String::new());
        for (effect, hits) in wanted {
            effective &= *hits > 0;
            text += &format!("{effect} {hits}, ");
        }
        // Not "of": a cut also drops packets that were received before it.
        text += &format!("{} packets received on {} links", since[RECEIVED], self.links.len());
        Ok(Evidence::new(effective, text))
    }

    fn heal(&mut self) -> anyhow::Result<()> {
        let mut state = self.relay.state.lock();
        for link in &self.links {
            state.links[*link].rules.remove(&self.number);
        }
        Ok(())
    }
}
