//! A model of read leases: three voters and a non-voter, clocks that drift by 5 %, messages that are lost, delayed and
//! reordered, restarts and leadership transfers. Seeded walks check after each step that no usable lease misses a
//! committed entry. Each rule can be switched off, which must then lead to such a stale read.
//!
//! A log is the list of its entries' terms, and an append request carries all of it. Each term belongs to one node. The
//! membership is fixed, and a recall takes no time.

const NODES: usize = 4;
const VOTERS: usize = 3;
const PROMISE: usize = 1600;
const STEPS: usize = 600;
const SEEDS: u64 = 5_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// An acknowledgement counts only when every holder has the entry.
    Release,
    /// A lease is usable only from its floor on.
    Floor,
    /// A read is checked against the entries that are not applied yet.
    Pending,
    /// A follower does not vote for one promise after it has acknowledged a leader.
    Promise,
    /// Nor after it has started.
    PromiseAfterRestart,
    /// Nor does a leader until its grants have ended.
    LeaderPromise,
    /// A transfer waits until all leases were given back or have run out.
    Recall,
    /// Times are shortened by the possible drift.
    Drift,
    /// A holder counts from its request.
    CountFromRequest,
    /// A leader grants only after it has committed an entry of its own term.
    OwnTerm,
}

/// The first number of most messages is a term.
enum Message {
    /// With the log, the commit index and the sender's time.
    Append(usize, Vec<usize>, usize, usize),
    /// With the length of the log and the time of the request.
    Ack(usize, usize, usize),
    Higher(usize),
    /// With the last entry, and whether it is for a transfer.
    Vote(usize, (usize, usize), bool),
    Voted(usize),
    Transfer(usize),
    Ask(Asked),
    /// With the duration and the floor.
    Grant(usize, Asked, usize, usize),
}

/// The process that asked for a lease, and its time.
#[derive(Clone, Copy)]
struct Asked {
    process: usize,
    at: usize,
}

#[derive(Default)]
struct Node {
    /// The rate of its clock in percent.
    rate: usize,
    process: usize,
    term: usize,
    log: Vec<usize>,
    memory: Memory,
}

/// What a restart erases.
#[derive(Default)]
struct Memory {
    stands: bool,
    leader: Option<Leader>,
    applied: usize,
    promised_until: usize,
    /// Its end and its floor.
    lease: (usize, usize),
    recalled_term: usize,
}

#[derive(Default)]
struct Leader {
    received: [usize; NODES],
    /// The acknowledgements that Raft has got.
    released: [usize; VOTERS],
    promised_at: [Option<usize>; NODES],
    counted_until: [usize; NODES],
    floor: [usize; NODES],
    is_transferring: bool,
}

struct World {
    without: Option<Rule>,
    random: u64,
    now: usize,
    nodes: Vec<Node>,
    /// Messages in flight, with sender and receiver.
    network: Vec<(usize, usize, Message)>,
    /// One bit for each pair of nodes that is cut.
    cut: usize,
    committed: Vec<usize>,
}

impl World {
    fn new(seed: u64, without: Option<Rule>) -> Self {
        let mut world = Self {
            without,
            random: seed.wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_add(1),
            now: 0,
            nodes: Vec::new(),
            network: Vec::new(),
            cut: 0,
            committed: Vec::new(),
        };
        for _ in 0..NODES {
            let rate = 100 + 5 * world.pick(2);
            world.nodes.push(Node { rate, ..Node::default() });
        }
        world
    }

    fn pick(&mut self, below: usize) -> usize {
        let next = self.random.wrapping_mul(6_364_136_223_846_793_005);
        self.random = next.wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.random >> 33).unwrap() % below
    }

    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn clock(&self, id: usize) -> usize {
        self.now * self.nodes[id].rate / 100
    }

    fn less_drift(&self, time: usize) -> usize {
        time - usize::from(self.has(Rule::Drift)) * (time / 16)
    }

    fn is_linked(&self, a: usize, b: usize) -> bool {
        a == b || (self.cut >> (a.min(b) * NODES + a.max(b))) & 1 == 0
    }

    fn send(&mut self, from: usize, to: usize, message: Message) {
        if self.is_linked(from, to) {
            self.network.push((from, to, message));
        }
    }

    fn leads(&self, id: usize) -> bool {
        self.nodes[id].memory.leader.is_some()
    }

    fn leader(&mut self, id: usize) -> &mut Leader {
        self.nodes[id].memory.leader.as_mut().unwrap()
    }

    fn is_free(&self, id: usize) -> bool {
        self.clock(id) >= self.nodes[id].memory.promised_until
    }

    fn promise(&mut self, rule: Rule, id: usize, until: usize) {
        if self.has(rule) {
            let memory = &mut self.nodes[id].memory;
            memory.promised_until = memory.promised_until.max(until);
        }
    }

    fn last(&self, id: usize) -> (usize, usize) {
        let log = &self.nodes[id].log;
        (log.last().copied().unwrap_or(0), log.len())
    }

    fn stand(&mut self, id: usize, is_transfer: bool) {
        if id >= VOTERS || self.leads(id) || !(is_transfer || self.is_free(id)) {
            return;
        }
        let term = (self.nodes[id].term / NODES + 1) * NODES + id;
        (self.nodes[id].term, self.nodes[id].memory.stands) = (term, true);
        for to in (0..VOTERS).filter(|to| *to != id) {
            self.send(id, to, Message::Vote(term, self.last(id), is_transfer));
        }
    }

    fn follow(&mut self, id: usize, term: usize) {
        let node = &mut self.nodes[id];
        if term > node.term {
            (node.term, node.memory.stands, node.memory.leader) = (term, false, None);
        }
    }

    fn write(&mut self, id: usize) {
        let node = &mut self.nodes[id];
        node.log.push(node.term);
    }

    fn replicate(&mut self, id: usize, to: usize, is_heartbeat: bool) {
        let received = self.leader(id).received[to];
        let node = &self.nodes[id];
        let length = if is_heartbeat { received } else { node.log.len() };
        let log = node.log[..length].to_vec();
        let append = Message::Append(node.term, log, node.memory.applied, self.clock(id));
        self.send(id, to, append);
    }

    fn commit(&mut self, id: usize) {
        let (now, waits) = (self.clock(id), self.has(Rule::Release));
        let node = &mut self.nodes[id];
        let Some(leader) = &mut node.memory.leader else {
            return;
        };
        leader.received[id] = node.log.len();
        let holders = (0..NODES).filter(|holder| waits && leader.counted_until[*holder] > now);
        let limit = holders.map(|holder| leader.received[holder]).min();
        for (released, received) in leader.released.iter_mut().zip(leader.received) {
            *released = (*released).max(received.min(limit.unwrap_or(usize::MAX)));
        }
        let mut released = leader.released;
        released.sort_unstable();
        let index = released[VOTERS / 2];
        if index > node.memory.applied && node.log[index - 1] == node.term {
            node.memory.applied = index;
            if index > self.committed.len() {
                self.committed = node.log[..index].to_vec();
            }
        }
    }

    fn grant(&mut self, id: usize, to: usize, asked: Asked) -> Option<Message> {
        let (now, node) = (self.clock(id), &self.nodes[id]);
        let (term, last) = (node.term, node.log.len());
        let leader = node.memory.leader.as_ref()?;
        let has_committed = node.log[..node.memory.applied].last() == Some(&term);
        let since = leader.promised_at[..VOTERS].iter().flatten().max()?;
        let until = since + self.less_drift(PROMISE);
        if leader.is_transferring || until <= now || (self.has(Rule::OwnTerm) && !has_committed) {
            return None;
        }
        self.promise(Rule::LeaderPromise, id, until);
        let leader = self.leader(id);
        if leader.counted_until[to] <= now {
            leader.floor[to] = last;
        }
        leader.counted_until[to] = leader.counted_until[to].max(until);
        Some(Message::Grant(term, asked, until - now, leader.floor[to]))
    }

    fn transfer(&mut self, id: usize, to: usize) {
        let (now, term, recalls) = (self.clock(id), self.nodes[id].term, self.has(Rule::Recall));
        for holder in 0..NODES {
            if recalls && self.is_linked(id, holder) {
                let memory = &mut self.nodes[holder].memory;
                (memory.lease, memory.recalled_term) = ((0, 0), memory.recalled_term.max(term));
                self.leader(id).counted_until[holder] = 0;
            }
        }
        let leader = self.leader(id);
        leader.is_transferring = true;
        if !recalls || leader.counted_until.iter().all(|until| *until <= now) {
            self.send(id, to, Message::Transfer(term));
        }
    }

    /// Processes a message, and returns the answer.
    fn receive(&mut self, from: usize, id: usize, message: Message) -> Option<Message> {
        let (now, own_term) = (self.clock(id), self.nodes[id].term);
        match message {
            Message::Append(term, ..) if term < own_term => return Some(Message::Higher(own_term)),
            Message::Append(term, log, commit, sent_at) => {
                self.follow(id, term);
                self.promise(Rule::Promise, id, now + PROMISE);
                let (node, length) = (&mut self.nodes[id], log.len());
                if !node.log.starts_with(&log) {
                    node.log = log;
                }
                node.memory.applied = node.memory.applied.max(commit.min(length));
                return Some(Message::Ack(term, length, sent_at));
            }
            Message::Higher(term) => self.follow(id, term),
            Message::Ack(term, length, sent_at) if term == own_term && self.leads(id) => {
                let leader = self.leader(id);
                leader.received[from] = leader.received[from].max(length);
                leader.promised_at[from] = leader.promised_at[from].max(Some(sent_at));
            }
            Message::Vote(term, last, is_transfer)
                if (is_transfer || self.is_free(id))
                    && term >= own_term
                    && last >= self.last(id) =>
            {
                self.follow(id, term);
                return Some(Message::Voted(term));
            }
            Message::Voted(term) if term == own_term && self.nodes[id].memory.stands => {
                let memory = &mut self.nodes[id].memory;
                (memory.stands, memory.leader) = (false, Some(Leader::default()));
                self.write(id);
            }
            Message::Transfer(term) if term == own_term => self.stand(id, true),
            Message::Ask(asked) => return self.grant(id, from, asked),
            Message::Grant(term, asked, duration, floor) => {
                let counts_early = self.has(Rule::CountFromRequest);
                let until = self.less_drift(duration) + if counts_early { asked.at } else { now };
                let node = &mut self.nodes[id];
                if asked.process == node.process && term > node.memory.recalled_term {
                    node.memory.lease = node.memory.lease.max((until, floor));
                }
            }
            _ => {}
        }
        None
    }

    fn deliver(&mut self, position: usize) {
        let (from, to, message) = self.network.remove(position);
        if let Some(answer) = self.receive(from, to, message) {
            self.send(to, from, answer);
        }
    }

    fn ask(&mut self, id: usize, leader: usize) {
        let (process, at) = (self.nodes[id].process, self.clock(id));
        self.send(id, leader, Message::Ask(Asked { process, at }));
    }

    fn step(&mut self) {
        let (id, in_flight) = (self.pick(NODES), self.network.len());
        match self.pick(100) {
            0..62 if in_flight > 0 => {
                // Mostly a recent message, so that some others become very old.
                let position = match self.pick(8) {
                    0 => self.pick(in_flight),
                    _ => in_flight - 1 - self.pick(in_flight.min(4)),
                };
                self.deliver(position);
            }
            62..72 if self.leads(id) => {
                if self.pick(2) == 0 && !self.leader(id).is_transferring {
                    self.write(id);
                }
                let is_heartbeat = self.pick(3) == 0;
                for to in (0..NODES).filter(|to| *to != id) {
                    self.replicate(id, to, is_heartbeat);
                }
            }
            72..80 => {
                for leader in 0..VOTERS {
                    if self.leads(leader) {
                        self.ask(id, leader);
                    }
                }
            }
            80..88 => self.stand(id, false),
            88..91 => self.now += self.pick(PROMISE / 4),
            91..93 => {
                let node = &self.nodes[id];
                let is_free_at = (node.memory.promised_until * 100).div_ceil(node.rate);
                self.now = self.now.max(is_free_at);
            }
            93..95 => {
                let half = self.pick(1 << 12);
                self.cut = half & self.pick(1 << 12);
            }
            95..97 => {
                self.nodes[id].process += 1;
                self.nodes[id].memory = Memory::default();
                self.promise(Rule::PromiseAfterRestart, id, self.clock(id) + PROMISE);
            }
            97.. => {
                let to = self.pick(VOTERS);
                if self.leads(id) && to != id {
                    self.transfer(id, to);
                }
            }
            _ => {}
        }
        (0..VOTERS).for_each(|voter| self.commit(voter));
    }

    /// For each node with a usable lease, whether it knows of every committed entry.
    fn reads(&self) -> impl Iterator<Item = bool> {
        self.nodes.iter().enumerate().filter_map(move |(id, node)| {
            let ((until, floor), applied) = (node.memory.lease, node.memory.applied);
            let is_usable = self.clock(id) < until && (applied >= floor || !self.has(Rule::Floor));
            let unknown_from = if self.has(Rule::Pending) { usize::MAX } else { applied };
            let known = &node.log[..unknown_from.min(node.log.len())];
            is_usable.then(|| known.starts_with(&self.committed))
        })
    }

    /// Delivers the messages between two nodes until there are none.
    fn exchange(&mut self, a: usize, b: usize) {
        let is_between = |(from, to, _): &(usize, usize, Message)| {
            (*from, *to) == (a, b) || (*from, *to) == (b, a)
        };
        while let Some(position) = self.network.iter().position(is_between) {
            self.deliver(position);
            (0..VOTERS).for_each(|voter| self.commit(voter));
        }
    }

    fn append(&mut self, id: usize, to: usize, is_heartbeat: bool) {
        self.replicate(id, to, is_heartbeat);
        self.exchange(id, to);
    }
}

/// The number of local reads in a walk; `None` if one was stale.
fn walk(seed: u64, without: Option<Rule>) -> Option<usize> {
    let (mut world, mut reads) = (World::new(seed, without), 0);
    for _ in 0..STEPS {
        world.step();
        for is_current in world.reads() {
            reads += is_current.then_some(1)?;
        }
    }
    Some(reads)
}

#[test]
fn no_local_read_is_stale() {
    let mut reads = 0;
    for seed in 0..SEEDS {
        reads += walk(seed, None).unwrap_or_else(|| panic!("stale read with seed {seed}"));
    }
    assert!(reads > 100_000, "only {reads} reads were local");
}

#[test]
fn each_rule_is_needed() {
    for rule in [
        Rule::Release,
        Rule::Floor,
        Rule::Pending,
        Rule::Promise,
        Rule::PromiseAfterRestart,
        Rule::LeaderPromise,
        Rule::Recall,
        Rule::Drift,
        Rule::CountFromRequest,
    ] {
        let is_stale = |seed| walk(seed, Some(rule)).is_none();
        assert!((0..SEEDS).any(is_stale), "no stale read without {rule:?}");
    }
}

/// Random walks do not find this schedule.
#[test]
fn delayed_transfer_cannot_overtake_a_leader_that_grants_leases() {
    for without in [None, Some(Rule::OwnTerm)] {
        let mut world = World::new(0, without);
        world.stand(0, false);
        world.exchange(0, 1);
        (1..NODES).for_each(|to| world.append(0, to, false));
        // Node 2 stands for the transfer, but its requests are delayed.
        world.transfer(0, 2);
        world.deliver(world.network.len() - 1);
        let delayed = std::mem::take(&mut world.network);
        // Node 1 is elected, and node 0 acknowledges a heartbeat but no entry.
        world.now += 2 * PROMISE;
        world.stand(1, false);
        world.exchange(0, 1);
        world.append(1, 0, true);
        world.ask(3, 1);
        world.exchange(1, 3);
        world.network = delayed;
        world.exchange(0, 2);
        world.append(2, 0, false);
        world.append(2, 3, false);
        world.write(2);
        world.append(2, 0, false);
        assert_eq!(world.committed.len(), 3);
        let is_current = world.reads().all(|is_current| is_current);
        assert_eq!(is_current, without.is_none());
    }
}
