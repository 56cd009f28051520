//! Reads the new files as a node does: applies the log, unseals with the shares, and loads every record.

use crate::convert::{Converter, Record};
use crate::error::MigrateError;
use crate::migration::{Phase, Progress};
use crate::new_log::{SHARED_UP_TO, encoded, message};
use crate::replay::{LogId, for_each_entry};
use holdfast_access::TokenRecord;
use holdfast_access::policies::StoredPolicy;
use holdfast_barrier::{Barrier, Name, SystemEnvironment, Txn};
use holdfast_contract::mounts;
use holdfast_crypto::Share;
use holdfast_machine::{
    BoxFuture, Command, Outcome, ProposeError, Replica, ReplicaStatus, Role, StorageFault,
    Unavailable, View,
};
use holdfast_proto::peer::v1 as pb;
use holdfast_store::{ApplyEntry, Options, Payload, StateStore};
use holdfast_types::{Class, NamespaceId, NodeId};
use prost::Message as _;
use std::fmt::Display;
use std::future::{pending, ready};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

fn failed(why: impl Display) -> MigrateError {
    MigrateError::Verification(why.to_string())
}

/// Applies the log in `dir` and returns the resulting state. The entries of a cluster's only node are committed, and are
/// applied to its own state. Those of other nodes are applied in `scratch`, except for the ones that all nodes share.
pub(crate) fn apply_log(
    dir: &Path,
    scratch: Option<&Path>,
    progress: Progress<'_>,
) -> Result<Arc<StateStore>, MigrateError> {
    let stores = holdfast_store::open(dir, &Options::default())?;
    if let Some(quarantine) = &stores.quarantine {
        return Err(failed(quarantine));
    }
    let state = match scratch {
        Some(scratch) => holdfast_store::open(scratch, &Options::default())?.state,
        None => Arc::clone(&stores.state),
    };
    let mut last = LogId::default();
    for_each_entry(&stores.log, |id, payload| {
        progress(Phase::Verifying, 0);
        if scratch.is_some() && id.index <= SHARED_UP_TO {
            apply(&stores.state, id, payload.clone())?;
        }
        last = id;
        apply(&state, id, payload)
    })?;
    if stores.vote_floor.as_deref() != Some(&*encoded(last)) {
        return Err(failed("the log is incomplete"));
    }
    // Flushes the state: a node must know its peers' store ids before it answers them.
    stores.state.build_snapshot()?;
    state.verify_digest().map_err(failed)?;
    Ok(state)
}

fn apply(state: &StateStore, id: LogId, payload: pb::entry::Payload) -> Result<(), MigrateError> {
    let payload = match payload {
        pb::entry::Payload::Blank(_) => Payload::Blank,
        pb::entry::Payload::Membership(membership) => {
            let stored =
                pb::StoredMembership { id: Some(message(id)), membership: Some(membership) };
            Payload::Membership(stored.encode_to_vec().into())
        }
        pb::entry::Payload::Command(bytes) => Payload::Command(bytes),
    };
    let entry = ApplyEntry { index: id.index, log_id: encoded(id), payload };
    match state.apply(vec![entry])?.as_slice() {
        [None | Some(Outcome::Applied { .. })] => Ok(()),
        _ => Err(failed(format!("the state machine refuses entry {}", id.index))),
    }
}

/// Compares every record of the state with the old one. Returns warnings.
pub(crate) fn read_back(
    state: Arc<StateStore>,
    shares: &[Share],
    converter: &mut Converter<'_>,
    progress: Progress<'_>,
) -> Result<Vec<String>, MigrateError> {
    let barrier = Barrier::new(Arc::new(ReadOnly(state)), Arc::new(SystemEnvironment));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime.map_err(failed)?.block_on(async {
        for share in shares {
            barrier.submit_share(&share.to_hex(), None).await.map_err(failed)?;
        }
        Ok::<_, MigrateError>(())
    })?;
    for mount in converter.mounts.values() {
        let mut txn = barrier.begin_local().map_err(failed)?;
        let found = mounts::by_id(&mut txn, NamespaceId::ROOT, mount.id).map_err(failed)?;
        if found
            .is_none_or(|(found, _)| found.path != mount.path || found.accessor != mount.accessor)
        {
            return Err(failed("a mount differs"));
        }
    }
    let (mut count, mut warnings) = (0, Vec::new());
    converter.for_each(|record| {
        let mut txn = barrier.begin_local().map_err(failed)?;
        warnings.extend(compare(&mut txn, &record)?);
        count += 1;
        if count % Phase::RECORDS_PER_STEP == 0 {
            progress(Phase::Verifying, count);
        }
        Ok(())
    })?;
    Ok(warnings)
}

/// Returns a warning for a policy that this version cannot parse.
fn compare(txn: &mut Txn, record: &Record) -> Result<Option<String>, MigrateError> {
    let (class, components) = (record.name.class, &record.name.components);
    let root = match class.is_ordered() {
        true => Name::ordered(NamespaceId::ROOT, class, record.name.order),
        false => Name::new(NamespaceId::ROOT, class),
    };
    let name = root.with_all(components.iter().map(String::as_str));
    if txn.get(&name).map_err(failed)?.as_ref() != Some(&record.plaintext) {
        return Err(failed("a record differs"));
    }
    match class {
        Class::Token => drop(txn.load::<TokenRecord>(&name).map_err(failed)?),
        Class::Policy => {
            let stored = txn.load::<StoredPolicy>(&name).map_err(failed)?;
            if stored.is_some_and(|stored| stored.policy().is_none()) {
                return Ok(Some(format!(
                    "this version cannot parse the policy {}; tokens that have it are denied until you rewrite it",
                    components.concat()
                )));
            }
        }
        _ => {}
    }
    Ok(None)
}

/// A node without a leader: it can be unsealed and read, and writes nothing.
struct ReadOnly(Arc<StateStore>);

impl Replica for ReadOnly {
    fn view(&self) -> Result<Box<dyn View>, StorageFault> {
        Ok(Box::new(self.0.view()))
    }

    fn read_index(&self, _: Duration) -> BoxFuture<'_, Result<u64, Unavailable>> {
        Box::pin(ready(Err(Unavailable::NoLeader)))
    }

    fn wait_applied(&self, _: u64, _: Duration) -> BoxFuture<'_, Result<u64, Unavailable>> {
        Box::pin(ready(Err(Unavailable::NoLeader)))
    }

    fn propose(&self, _: Command, _: Duration) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        Box::pin(ready(Err(ProposeError::NotProposed(Unavailable::NoLeader))))
    }

    fn status(&self) -> ReplicaStatus {
        let applied = self.0.applied().position.index;
        ReplicaStatus {
            node: NodeId(1),
            role: Role::Learner,
            leader: None,
            term: 0,
            last_index: applied,
            committed: applied,
            applied,
            quorum_age_ms: None,
            members: Vec::new(),
            troubles: [].into(),
        }
    }

    fn staleness_ms(&self) -> Option<u64> {
        None
    }

    fn applied_past(&self, _: u64) -> BoxFuture<'_, u64> {
        Box::pin(pending())
    }

    fn step_down(&self, _: Option<NodeId>, _: Duration) -> BoxFuture<'_, Result<(), Unavailable>> {
        Box::pin(ready(Err(Unavailable::NoLeader)))
    }
}
