//! Implements [`Replica`] for a cluster.

use crate::host::{self, hosted};
use crate::inner::{Phase, Warning};
use crate::inspect::{EntryPayload, read_entry};
use crate::link::malformed;
use crate::member::{Member, MemberInfo};
use crate::members::{self, MemberChange, MembersError};
use crate::start::Consensus;
use crate::timing::millis;
use crate::{cluster_time, lease, propose, read_index, recovery, status, step_down};
use holdfast_machine::{
    AppliedLog, BoxFuture, Command, DigestChecks, DiskSpace, DiskTimes, KeyHash, MemberChangeError,
    Outcome, PeerCallError, PeerHandler, Priority, ProposeError, ReadLeaseStatus, ReadSet,
    RecoveryPlan, Replica, ReplicaStatus, Reservation, StorageFault, StoredBytes, Unavailable,
    View, WallReading,
};
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::Channel;
use holdfast_types::{Date, NodeId};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

impl Consensus {
    /// Changes the membership, through the leader.
    ///
    /// # Errors
    /// When the change is refused or was not completed in time. In the latter case it may still happen: check the
    /// members first.
    pub fn change_members(
        &self,
        change: MemberChange,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(members::change(&self.inner, change, deadline))
    }

    /// Reports in the status that the cluster has removed this node, and what to do; `None` if it has not.
    pub fn report_removal(&self, remedy: Option<String>) {
        self.inner.set_warning(Warning::Removed, remedy);
    }

    /// Changes this node's setting of read leases. Any mixture of settings in a cluster is safe.
    pub fn set_read_leases(&self, setting: Option<&lease::ReadLeases>) {
        let inner = &self.inner;
        inner.link.leases.configure(setting, &inner.own_info.region);
    }

    /// Whether this node's wall clock agrees with its peers'; `None` if they were not compared since the start or a jump.
    #[must_use]
    pub fn clock_agrees(&self) -> Option<bool> {
        self.inner.clock_agrees()
    }

    /// Why this node does not serve, if it does not.
    fn refusal(&self) -> Option<Unavailable> {
        match &*self.inner.phase.borrow() {
            Phase::Quarantined(why) | Phase::Stopped(why) => {
                Some(Unavailable::Stopped(why.clone()))
            }
            Phase::Running(_) | Phase::Joining(_) => None,
        }
    }
}

impl Replica for Consensus {
    fn view(&self) -> Result<Box<dyn View>, StorageFault> {
        match self.refusal() {
            Some(why) => Err(StorageFault(why.to_string())),
            None => Ok(Box::new(self.inner.state.view())),
        }
    }

    fn read_index(&self, deadline: Duration) -> BoxFuture<'_, Result<u64, Unavailable>> {
        Box::pin(async move {
            let until = Instant::now() + deadline;
            self.inner.raft()?;
            let index = read_index::join(&self.inner, until).await?;
            let rest = until.saturating_duration_since(Instant::now());
            self.inner.applied.reach(index, rest).await
        })
    }

    fn has_read_lease(&self) -> bool {
        self.inner.has_read_lease()
    }

    fn confirm_read(&self, index: u64, reads: &ReadSet) -> bool {
        self.inner.link.leases.confirm(index, reads)
    }

    fn read_lease_status(&self) -> ReadLeaseStatus {
        lease::status(&self.inner)
    }

    fn wait_applied(
        &self,
        index: u64,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<u64, Unavailable>> {
        Box::pin(async move {
            match self.refusal() {
                Some(why) => Err(why),
                None => self.inner.applied.reach(index, deadline).await,
            }
        })
    }

    fn propose(
        &self,
        command: Command,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        Box::pin(async move {
            let outcome = propose::propose(&self.inner, command, deadline, false).await?;
            Ok(outcome.expect("only a proposal that takes turns is turned back"))
        })
    }

    fn propose_in_turn(
        &self,
        command: Command,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Option<Outcome>, ProposeError>> {
        Box::pin(propose::propose(&self.inner, command, deadline, true))
    }

    fn reserve<'a>(
        &'a self,
        keys: &'a BTreeSet<KeyHash>,
        priority: Priority,
        deadline: Duration,
    ) -> BoxFuture<'a, Option<Arc<dyn Reservation>>> {
        Box::pin(self.inner.reservations.reserve(keys, priority, deadline))
    }

    fn status(&self) -> ReplicaStatus {
        status::status(&self.inner)
    }

    fn read_log(&self, after: u64, bytes: usize) -> Result<Option<AppliedLog>, StorageFault> {
        let applied = self.inner.applied.now();
        if after >= applied {
            return Ok(Some(AppliedLog { transactions: Vec::new(), upto: after, time_ms: 0 }));
        }
        let stored = self.inner.log.read(after + 1, applied + 1, bytes)?;
        // The log was purged up to a later entry, or replaced by a snapshot.
        if stored.first().is_none_or(|(first, _)| *first != after + 1) {
            return Ok(None);
        }
        let mut part = AppliedLog { transactions: Vec::new(), upto: after, time_ms: 0 };
        for (index, entry) in stored {
            let entry = read_entry(entry).map_err(|why| StorageFault(why.to_string()))?;
            if let EntryPayload::Command(command) = &entry.payload {
                part.time_ms = part.time_ms.max(command.proposed_at_ms());
            }
            if let EntryPayload::Command(Command::Transaction(transaction)) = entry.payload {
                part.transactions.push((index, transaction));
            }
            part.upto = index;
        }
        Ok(Some(part))
    }

    fn disks(&self) -> Vec<(NodeId, DiskSpace)> {
        let own = self.inner.disks.lock().own;
        let own = own.map(|space| (NodeId(self.inner.node()), space));
        let peers = self
            .inner
            .peers
            .all()
            .into_iter()
            .filter_map(|(id, view)| Some((NodeId(id), view.disk?)));
        own.into_iter().chain(peers).collect()
    }

    fn disk_times(&self) -> DiskTimes {
        DiskTimes {
            log: self.inner.log.delay(),
            state: self.inner.state.delay(),
            syncs: self.inner.log.sync_times(),
        }
    }

    fn stored_bytes(&self) -> StoredBytes {
        self.inner.disks.lock().stored
    }

    fn digest_checks(&self) -> DigestChecks {
        *self.inner.digest_checks.lock()
    }

    fn full_disks(&self) -> Vec<NodeId> {
        self.inner.disks.lock().full.clone()
    }

    fn set_audit_failing(&self, is_failing: bool) {
        let details =
            is_failing.then(|| "no required audit device stores this node's records".to_owned());
        self.inner.set_warning(Warning::Audit, details);
    }

    fn set_lacking_plugin(&self, why: Option<String>) {
        self.inner.set_warning(Warning::Plugin, why);
    }

    fn set_unsealed(&self, unsealed: bool) {
        self.inner.unsealed.store(unsealed, Ordering::Relaxed);
    }

    fn staleness_ms(&self) -> Option<u64> {
        match self.refusal() {
            Some(_) => None,
            None => status::staleness(&self.inner).map(millis),
        }
    }

    fn wall_clock(&self) -> Option<WallReading> {
        let error_ms = self.inner.clock_check.lock().error_ms;
        Some(WallReading {
            latest: Date::from_unix_ms(self.inner.clock.now_ms().saturating_sub_signed(error_ms)),
            trusted: cluster_time::trusted_wall(&self.inner),
        })
    }

    fn time_lag_ms(&self) -> u64 {
        cluster_time::lag_ms(&self.inner)
    }

    fn applied_past(&self, seen: u64) -> BoxFuture<'_, u64> {
        Box::pin(self.inner.applied.past(seen))
    }

    fn step_down(
        &self,
        to: Option<NodeId>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<(), Unavailable>> {
        Box::pin(step_down::step_down(&self.inner, to.map(|id| id.0), deadline))
    }

    fn change_members(
        &self,
        change: holdfast_machine::MemberChange,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<(), MemberChangeError>> {
        let change = match change {
            holdfast_machine::MemberChange::Add(new) => MemberChange::Add(Member {
                id: new.id,
                info: MemberInfo {
                    peer_addr: new.peer_addr,
                    api_addr: new.api_addr,
                    region: new.region,
                    zone: new.zone,
                },
            }),
            holdfast_machine::MemberChange::Promote(id) => MemberChange::Promote(id),
            holdfast_machine::MemberChange::Demote(id) => MemberChange::Demote(id),
            holdfast_machine::MemberChange::Remove(id) => MemberChange::Remove(id),
        };
        Box::pin(async move {
            let changed = members::change(&self.inner, change, deadline).await;
            changed.map_err(|why| match why {
                MembersError::Unavailable(why) => MemberChangeError::Unavailable(why),
                MembersError::Refused(text) => MemberChangeError::Refused(text),
            })
        })
    }

    fn is_removed(&self) -> bool {
        self.inner.warnings.lock().contains_key(&Warning::Removed)
    }

    fn ask_peer(
        &self,
        to: NodeId,
        message: Vec<u8>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Vec<u8>, Unavailable>> {
        Box::pin(async move {
            let message = message.into();
            let body = pb::request::Body::Barrier(pb::BarrierMessage { message });
            let asked = self.inner.link.call(to.0, Channel::Forward, body, deadline);
            match asked.await {
                Ok(pb::response::Body::Barrier(answer)) => Ok(answer.message.into()),
                Ok(_) => Err(Unavailable::Stopped(malformed().to_string())),
                Err(why) => Err(Unavailable::Stopped(why.to_string())),
            }
        })
    }

    fn ask_plugin_host(
        &self,
        to: NodeId,
        message: Vec<u8>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Vec<u8>, PeerCallError>> {
        Box::pin(async move {
            let body = pb::request::Body::Barrier(pb::BarrierMessage { message: message.into() });
            match self.inner.link.call(to.0, Channel::Plugin, body, deadline).await {
                Ok(pb::response::Body::Barrier(answer)) => Ok(answer.message.into()),
                Ok(_) => Err(PeerCallError::Unknown(malformed().to_string())),
                Err(crate::link::LinkError::Unknown(why)) => Err(PeerCallError::Unknown(why)),
                Err(why) => Err(PeerCallError::NotDone(why.to_string())),
            }
        })
    }

    fn node_and_leader(&self) -> (NodeId, Option<NodeId>) {
        let leader = self.inner.raft().ok().and_then(|raft| crate::inner::leadership(&raft).leader);
        (NodeId(self.inner.node()), leader.map(NodeId))
    }

    fn plan_recovery(&self) -> Result<RecoveryPlan, String> {
        recovery::plan(&self.inner)
    }

    fn recover(&self, plan: String) -> BoxFuture<'_, Result<(), String>> {
        let inner = Arc::clone(&self.inner);
        let host = Arc::clone(&inner.host);
        Box::pin(hosted(host, async move {
            // A task of its own, because it must not end when the caller gives up.
            let recovered = host::spawn(async move { recovery::recover(&inner, &plan).await });
            let ended = "the recovery was interrupted; see the log of this node";
            recovered.await.unwrap_or_else(|_| Err(ended.to_owned()))
        }))
    }

    fn set_peer_handler(&self, handler: Weak<dyn PeerHandler>) {
        *self.inner.peer_handler.lock() = Some(handler);
    }
}
