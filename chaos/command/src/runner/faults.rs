//! Injects the faults of a run, and heals them.

use super::ProcessExit;
use super::raft_snapshot;
use super::timeline::Timeline;
use crate::catalogue::{Action, Fault, Group};
use crate::cluster;
use crate::faults::names::DeadAddress;
use crate::faults::shim::ShimFault;
use crate::faults::{Effect, Evidence};
use crate::schedule::Step;
use anyhow::{Context, anyhow, bail, ensure};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

/// A process may still be exiting when the fault that caused it is healed.
const RECENT: Duration = Duration::from_secs(5);

/// An active fault.
pub(super) struct Active {
    fault: &'static Fault,
    nodes: Vec<u64>,
    /// The nodes that count as broken.
    breaks: BTreeSet<u64>,
    /// When it is healed.
    until: Instant,
    /// Its place in the history.
    place: usize,
    effects: Effects,
}

/// Effects, each with the name of its node, or with an empty text if it affects links.
type Effects = Vec<(String, Box<dyn Effect>)>;

/// A healed fault.
pub(super) struct Healed {
    at: Instant,
    fault: &'static Fault,
    nodes: Vec<u64>,
}

/// Combines what was observed on each node.
fn join(seen: Vec<(String, anyhow::Result<Evidence>)>) -> Evidence {
    let mut all = Evidence::new(!seen.is_empty(), "");
    for (node, seen) in seen {
        let seen = seen.unwrap_or_else(|error| Evidence::new(false, format!("{error:#}")));
        let gap = if all.text.is_empty() { "" } else { "; " };
        all.text += &format!("{gap}{node}{}", seen.text);
        all.effective &= seen.effective;
    }
    all
}

fn verify(effects: &mut Effects) -> Evidence {
    let seen = effects.iter_mut();
    join(seen.map(|(node, effect)| (node.clone(), effect.verify())).collect())
}

/// Begins all effects at the same time.
fn install(effects: &mut Effects) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let effects = effects.iter_mut();
        let threads: Vec<_> =
            effects.map(|(_, effect)| scope.spawn(move || effect.install())).collect();
        for thread in threads {
            thread.join().map_err(|_| anyhow!("a thread panicked"))??;
        }
        Ok(())
    })
}

impl Timeline<'_> {
    /// Injects a fault into these nodes and records it. An error is one of the harness, not of the cluster.
    pub(super) async fn inject(
        &mut self,
        fault: &'static Fault,
        step: &Step,
        nodes: Vec<u64>,
        breaks: BTreeSet<u64>,
    ) -> anyhow::Result<()> {
        let from_ns = self.recorder.now_ns();
        let hit_leader = self.leader().is_some_and(|leader| nodes.contains(&leader));
        let begun = self.begin(fault, step, &nodes).await;
        let (seen, effects) =
            begun.with_context(|| format!("injecting {} into nodes {nodes:?}", fault.name))?;
        self.history.push(holdfast_check::Fault {
            kind: fault.name.to_owned(),
            nodes: nodes.clone(),
            detail: seen.text,
            from_ns,
            until_ns: None,
            verified: seen.effective,
            hit_leader,
        });
        self.active.push(Active {
            fault,
            nodes,
            breaks,
            until: Instant::now() + step.lasts.0,
            place: self.history.len() - 1,
            effects,
        });
        Ok(())
    }

    async fn begin(
        &mut self,
        fault: &Fault,
        step: &Step,
        nodes: &[u64],
    ) -> anyhow::Result<(Evidence, Effects)> {
        let mut effects = Effects::new();
        let name = |node: u64| format!("n{node}: ");
        let seen = match fault.action {
            Action::Kill => {
                block_in_place(|| self.testbed.kill(nodes))?;
                Evidence::new(true, "killed")
            }
            Action::KillAndDemote => {
                let leader = self.sampler.leader().context("there is no leader")?;
                block_in_place(|| self.testbed.kill(nodes))?;
                let status = self.testbed.cluster.demote_another(leader, nodes).await?;
                Evidence::new(true, format!("killed; the demotion got status {status}"))
            }
            Action::DeadAddress => {
                for id in nodes {
                    effects.push((
                        name(*id),
                        Box::new(DeadAddress::of(self.testbed.cluster.node(*id)?)),
                    ));
                }
                install(&mut effects)?;
                verify(&mut effects)
            }
            Action::FailReads => return self.restart_with_failing_reads(nodes, step.pick),
            Action::SendSnapshot { is_damaged } => self.send_snapshot(nodes, is_damaged).await?,
            Action::Stop => {
                for id in nodes {
                    if let Err(how) = cluster::stop(self.testbed.cluster.node(*id)?).await {
                        self.add_exit(*id, how);
                    }
                }
                Evidence::new(true, "stopped")
            }
            Action::Change(change) => block_in_place(|| {
                self.testbed.kill(nodes)?;
                self.testbed.save_records(nodes)?;
                let change = |target: &_| change(target, &step.params, step.pick);
                let targets = self.testbed.targets(nodes)?;
                let seen = targets.iter().map(|target| (name(target.node), change(target)));
                anyhow::Ok(join(seen.collect()))
            })?,
            Action::Affect(begin) => {
                for target in self.testbed.targets(nodes)? {
                    effects.push((name(target.node), begin(&target, &step.params)?));
                }
                block_in_place(|| install(&mut effects))?;
                block_in_place(|| verify(&mut effects))
            }
            Action::Link(rule, affects) => {
                let all = self.testbed.cluster.ids();
                let affects = |from, to| affects(&all, nodes, from, to);
                let mut links = self.testbed.relay.fault(rule(&step.params), affects);
                ensure!(!links.is_empty(), "no link of {} nodes is affected", all.len());
                links.install()?;
                effects.push((String::new(), Box::new(links)));
                // The packets that it affects are counted when it is healed.
                Evidence::default()
            }
        };
        Ok((seen, effects))
    }

    fn restart_with_failing_reads(
        &mut self,
        nodes: &[u64],
        random: u64,
    ) -> anyhow::Result<(Evidence, Effects)> {
        let mut effects = Effects::new();
        for target in self.testbed.targets(nodes)? {
            let mut fault = ShimFault::failed_reads(&target, random)?;
            block_in_place(|| self.testbed.kill(&[target.node]))?;
            fault.install()?;
            self.testbed.cluster.restart(target.node)?;
            effects.push((format!("n{}: ", target.node), Box::new(fault)));
        }
        // The failed reads are counted when it is healed.
        Ok((Evidence::default(), effects))
    }

    async fn send_snapshot(&mut self, nodes: &[u64], is_damaged: bool) -> anyhow::Result<Evidence> {
        let target = nodes.first().copied();
        let (leader, follower) = if is_damaged {
            let mut ids = self.testbed.cluster.ids().into_iter();
            // The target counts as damaged already.
            let is_sound = |id: &u64| !self.facts.damaged.contains(id) && !self.is_affected(*id);
            (target, ids.find(is_sound))
        } else {
            (self.sampler.leader(), target)
        };
        let leader = leader.context("there is no leader")?;
        let follower = follower.context("there is no follower without a fault")?;
        let sent = raft_snapshot::send(self.testbed, leader, follower, is_damaged, self.progress);
        tokio::select! {
            seen = sent => seen,
            _asked = self.stop.wait_for(|stop| *stop) => bail!("interrupted"),
        }
    }

    /// Heals the faults whose time is over, or all. If one cannot be healed, the others are healed nevertheless.
    pub(super) fn heal(&mut self, all: bool) -> anyhow::Result<()> {
        let now = Instant::now();
        let due: Vec<Active> =
            self.active.extract_if(.., |active| all || active.until <= now).collect();
        let mut result = Ok(());
        for mut active in due {
            let seen = block_in_place(|| self.end(&mut active));
            let record = &mut self.history[active.place];
            record.until_ns = Some(self.recorder.now_ns());
            match seen {
                // Some faults take effect only after a while.
                Ok(Some(seen)) if seen.effective || !record.verified => {
                    (record.verified, record.detail) = (seen.effective, seen.text);
                }
                Ok(_) => {}
                Err(error) => {
                    record.detail += &format!("; not healed: {error:#}");
                    result = result.and(Err(error));
                }
            }
            let (fault, nodes) = (active.fault, active.nodes);
            self.healed.push(Healed { at: Instant::now(), fault, nodes });
        }
        result
    }

    /// Heals a fault and restarts nodes that are not running. Returns what was observed until then, if it lasted.
    fn end(&mut self, active: &mut Active) -> anyhow::Result<Option<Evidence>> {
        let has_lasted = !active.effects.is_empty();
        let seen = has_lasted.then(|| verify(&mut active.effects));
        if active.effects.iter().any(|(_, effect)| effect.heals_stopped_nodes()) {
            self.testbed.kill(&active.nodes)?;
        }
        for (_, effect) in &mut active.effects {
            effect.heal()?;
        }
        for id in &active.nodes {
            let node = self.testbed.cluster.node(*id)?;
            if node.ended().is_some() || !node.runs() {
                self.testbed.cluster.restart(*id)?;
            }
        }
        Ok(seen)
    }

    /// Nodes that no other fault of this group may affect: those affected by one of the group, and broken ones.
    pub(super) fn affected(&self, group: Group) -> BTreeSet<u64> {
        let is_taken = |active: &&Active| active.fault.group == group || !active.breaks.is_empty();
        let active = self.active.iter().filter(is_taken);
        active.flat_map(|active| active.nodes.clone()).collect()
    }

    /// Nodes that count as broken.
    pub(super) fn broken(&self) -> BTreeSet<u64> {
        let active = self.active.iter();
        active.flat_map(|active| active.breaks.clone()).collect()
    }

    /// Whether a fault affects this node.
    pub(super) fn is_affected(&self, node: u64) -> bool {
        self.active.iter().any(|active| active.nodes.contains(&node))
    }

    /// Records a process that ended by itself or did not stop properly, with the faults that explain it.
    pub(super) fn add_exit(&mut self, node: u64, how: String) {
        let active = self.active.iter().map(|one| (one.fault, &one.nodes));
        let healed = self.healed.iter().filter(|one| one.at.elapsed() < RECENT);
        let faults = active.chain(healed.map(|one| (one.fault, &one.nodes)));
        let explained_by = faults
            .filter(|(fault, nodes)| nodes.contains(&node) && fault.causes_errors())
            .map(|(fault, _)| fault.name)
            .collect();
        self.facts.exits.push(ProcessExit { node, how, explained_by });
    }

    /// The active faults, for the progress line.
    pub(super) fn describe_faults(&self) -> String {
        let describe = |active: &Active| format!("{} {:?}", active.fault.name, active.nodes);
        let active: Vec<String> = self.active.iter().map(describe).collect();
        match active.as_slice() {
            [] => "none".to_owned(),
            active => active.join(", "),
        }
    }
}
