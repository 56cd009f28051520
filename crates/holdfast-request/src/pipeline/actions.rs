//! Actions of the node itself, which run outside transactions.

use crate::cluster::own_state;
use crate::core::Core;
use crate::seal::ceremonies::new_shares;
use crate::seal::recipients::{self, ShownShares};
use holdfast_barrier::snapshot::Restorer;
use holdfast_barrier::{
    CommitError, Completed, InitError, InitOptions, SealStatus, Share, Txn, TxnError,
};
use holdfast_contract::{Client, Fields, NodeAction, Refusal, Reply};
use holdfast_machine::{MemberStatus, ReplicaStatus, Role, StorageFault};
use holdfast_recipients::Recipient;
use holdfast_types::NodeId;
use serde_json::{Value as Json, json};
use std::time::Duration;
use zeroize::Zeroizing;

/// Timeout of actions that change the whole cluster.
const CLUSTER_ACTION_TIME: Duration = Duration::from_secs(10);

const UNUSABLE_KEY: &str = "has a key that nothing can be encrypted to";

/// The version of the implemented Vault API. Clients parse it as a semantic version, and take `+ent` for Vault
/// Enterprise.
const API_VERSION: &str = "1.19.0";

impl Core {
    /// Runs an action. The caller has checked the route's guard.
    pub(crate) async fn act(
        &self,
        action: NodeAction,
        fields: &Fields,
        client: &Client,
    ) -> Result<Reply, Refusal> {
        match action {
            NodeAction::InitStatus => {
                let initialized = self
                    .barrier()
                    .config()
                    .map_err(|why| self.fault(&why))?
                    .is_some();
                Ok(Reply::bare(json!({ "initialized": initialized })))
            }
            NodeAction::Init => self.init(fields).await,
            NodeAction::SealStatus => {
                let status = self.barrier().seal_status();
                let status = status.map_err(|why| self.fault(&why))?;
                Ok(Reply::bare(self.shown_seal(&status)))
            }
            NodeAction::ShareSet => self.share_set(),
            NodeAction::Ceremony(action) => self.act_in_ceremony(action, fields, client.ip()).await,
            NodeAction::Seal => {
                let sealed = self.barrier().seal_cluster(CLUSTER_ACTION_TIME).await;
                sealed
                    .map(|()| Reply::none())
                    // This node is sealed, and the others may be: the client must check before it tries again.
                    .map_err(|why| Refusal::Commit(CommitError::Unknown(why.to_string())))
            }
            NodeAction::AutomaticSeals => self.automatic_seals().await,
            NodeAction::AddAutomaticSeal => self.add_automatic_seal(fields).await,
            NodeAction::RemoveAutomaticSeal => self.remove_automatic_seal(fields).await,
            NodeAction::Health => self.health(fields),
            NodeAction::Leader => Ok(Reply::bare(self.leader())),
            NodeAction::HaStatus => Ok(Reply::doubled(self.members())),
            NodeAction::Nodes => Ok(self.node_addresses()),
            NodeAction::StepDown => self.step_down(fields).await,
            NodeAction::Members(action) => self.act_on_members(action, fields).await,
            NodeAction::RecoveryPlan => self.recovery_plan(),
            NodeAction::Recover => self.recover(fields).await,
            NodeAction::Metrics => {
                self.note_metrics_read(client);
                Ok(self.metrics_reply())
            }
            NodeAction::SearchAudit => self.search_audit(fields).await,
            NodeAction::SaveSnapshot => self.send_snapshot(),
            NodeAction::RestoreSnapshot { force } => {
                let restorer = Restorer::Operator { force };
                self.restore_snapshot(client, restorer).await
            }
            NodeAction::LoadSnapshot => self.load_snapshot(client).await,
            NodeAction::LoadedSnapshots => Ok(self.loaded_snapshots()),
            NodeAction::UnloadSnapshot => {
                Ok(self.unload_snapshot(fields.text("id").unwrap_or_default()))
            }
            NodeAction::OpenApi => Ok(Reply::bare(crate::sys::openapi::document(
                self.kinds(),
                fields,
            ))),
        }
    }

    /// The error when the state cannot be read: this node is out of service, or its storage failed.
    pub(crate) fn fault(&self, fault: &StorageFault) -> Refusal {
        let status = self.barrier().replica().status();
        if matches!(status.role, Role::Quarantined | Role::Stopped) {
            let why = status
                .trouble
                .unwrap_or_else(|| "this node is out of service".to_owned());
            return Refusal::Unavailable(why);
        }
        tracing::error!(error = %fault, "storage failed");
        Refusal::Internal("storage")
    }

    async fn init(&self, fields: &Fields) -> Result<Reply, Refusal> {
        // Anyone can call this, and parsing keys is expensive.
        let config = self.barrier().config();
        if config.map_err(|why| self.fault(&why))?.is_some() {
            return Err(Refusal::Invalid(InitError::Already.to_string()));
        }
        let names = self.share_names(fields)?;
        let options = InitOptions {
            cluster_name: self.info().cluster_name.clone(),
            shares: count(fields, names.shares)?,
            threshold: count(fields, names.threshold)?,
        };
        let holders = recipients::of_shares(fields, names.pgp_keys, options.shares)?;
        let token_holder = recipients::of_token(fields, "root_token_pgp_key")?;
        let mut root_token = Zeroizing::new(String::new());
        let mut keys = ShownShares::default();
        self.barrier()
            .initialize_for(&options, CLUSTER_ACTION_TIME, |txn, shares| {
                self.write_first_records(txn, &mut root_token)?;
                record_init(txn, &options, shares, &holders)?;
                if let Some(holder) = token_holder {
                    root_token = recipients::encrypt_token(&holder, &root_token)
                        .map_err(|_| InitError::Options("root_token_pgp_key", UNUSABLE_KEY))?;
                }
                keys = ShownShares::new(shares, &holders)
                    .map_err(|_| InitError::Options(names.pgp_keys, UNUSABLE_KEY))?;
                Ok(())
            })
            .await
            .map_err(|why| match why {
                InitError::Options("secret_shares", what) => Refusal::field(names.shares, what),
                InitError::Options("secret_threshold", what) => {
                    Refusal::field(names.threshold, what)
                }
                InitError::Already | InitError::Restoring | InitError::Options(..) => {
                    Refusal::Invalid(why.to_string())
                }
                InitError::Seal(_) => Refusal::Upstream(why.to_string()),
                InitError::Unavailable(why) => Refusal::Unavailable(why.to_string()),
                InitError::Unknown(_) => CommitError::Unknown(why.to_string()).into(),
                InitError::Txn(why) => why.into(),
            })?;
        let mut made = json!({ "keys": [], "keys_base64": [] });
        made[names.hex] = json!(keys.hex);
        made[names.base64] = json!(keys.base64);
        made["root_token"] = Json::from(root_token.as_str());
        Ok(Reply::bare(made))
    }

    pub(crate) fn shown_seal(&self, status: &SealStatus) -> Json {
        let kind = match status.automatic.as_str() {
            "" => "shamir",
            automatic => automatic,
        };
        let mut shown = json!({
            "type": kind,
            "initialized": status.initialized,
            "sealed": status.sealed,
            "t": status.threshold,
            "n": status.shares,
            "progress": status.progress,
            "nonce": status.nonce,
            "version": api_version(&self.info().version),
            "build_date": "",
            "migration": false,
            "recovery_seal": !status.automatic.is_empty(),
            "storage_type": "raft",
        });
        if let Some((cluster, name)) = &status.cluster {
            shown["cluster_name"] = Json::from(name.as_str());
            shown["cluster_id"] = Json::from(cluster.to_string());
        }
        if self.barrier().replica().is_removed() {
            shown["removed_from_cluster"] = Json::from(true);
            shown["trouble"] = Json::from(self.barrier().replica().status().trouble);
        }
        if self.barrier().is_outbound_paused() == Ok(true) {
            shown["outbound_paused"] = Json::from(true);
        }
        crate::seal::automatic::show(status, &mut shown);
        shown
    }

    fn health(&self, fields: &Fields) -> Result<Reply, Refusal> {
        let seal = self
            .barrier()
            .seal_status()
            .map_err(|why| self.fault(&why))?;
        let status = self.barrier().replica().status();
        let standby = status.role != Role::Leader;
        let standby_ok = fields.boolean("standbyok") == Some(true)
            || fields.boolean("perfstandbyok") == Some(true);
        let (name, code) = if !seal.initialized {
            ("uninitcode", 501)
        } else if seal.sealed {
            ("sealedcode", 503)
        } else if matches!(status.role, Role::Quarantined | Role::Stopped)
            || status.leader.is_none()
        {
            ("haunhealthycode", 474)
        } else if standby && !standby_ok {
            ("standbycode", 429)
        } else {
            ("activecode", 200)
        };
        let code = match fields.integer(name) {
            None => code,
            Some(requested) => u16::try_from(requested)
                .ok()
                .filter(|code| (100..600).contains(code))
                .ok_or_else(|| Refusal::field(name, "must be a status code, 100 to 599"))?,
        };
        // As in Vault, both measurements are relative to the leader, and 0 on the leader.
        let leader = status.leader.and_then(|id| member(&status, id));
        let mut body = json!({
            "initialized": seal.initialized,
            "sealed": seal.sealed,
            "standby": standby,
            "performance_standby": false,
            "replication_performance_mode": "disabled",
            "replication_dr_mode": "disabled",
            "server_time_utc": self.barrier().environment().wall_ms() / 1000,
            "version": api_version(&self.info().version),
            "enterprise": false,
            "echo_duration_ms": leader.and_then(|leader| leader.rtt_us).unwrap_or(0) / 1000,
            "clock_skew_ms": leader.and_then(|leader| leader.clock_skew_ms).unwrap_or(0),
            "last_wal": 0,
            "replication_primary_canary_age_ms": 0,
            "ha_connection_healthy": status.leader.is_some(),
            "last_request_forwarding_heartbeat_ms": 0,
            "removed_from_cluster": self.barrier().replica().is_removed(),
            "role": role_name(status.role),
        });
        if let Some((cluster, name)) = &seal.cluster {
            body["cluster_name"] = Json::from(name.as_str());
            body["cluster_id"] = Json::from(cluster.to_string());
        }
        if let Some(trouble) = status.trouble {
            body["trouble"] = Json::from(trouble);
        }
        let mut reply = Reply::bare(body);
        reply.status = Some(code);
        Ok(reply)
    }

    fn leader(&self) -> Json {
        let status = self.barrier().replica().status();
        let leader = status.leader.and_then(|id| member(&status, id));
        json!({
            "ha_enabled": true,
            "is_self": status.role == Role::Leader,
            "active_time": "0001-01-01T00:00:00Z",
            "leader_address": leader.map_or("", |member| member.api_addr.as_str()),
            "leader_cluster_address": leader.map_or("", |member| member.peer_addr.as_str()),
            "performance_standby": false,
            "performance_standby_last_remote_wal": 0,
            "raft_committed_index": status.committed,
            "raft_applied_index": status.applied,
            "raft_term": status.term,
            "leader_id": status.leader.map(|id| id.0),
        })
    }

    fn members(&self) -> Json {
        let status = self.barrier().replica().status();
        let disks = self.barrier().replica().disks();
        let nodes: Vec<Json> = status
            .members
            .iter()
            .map(|member| {
                let mut shown = self.shown_member(&status, member);
                own_state::show_disk(&disks, member.id, &mut shown);
                shown
            })
            .collect();
        json!({ "nodes": nodes, "answered_by": self.shown_own_state(status.node) })
    }

    fn node_addresses(&self) -> Reply {
        let members = self.barrier().replica().status().members.into_iter();
        let nodes = members.map(|member| {
            json!({ "api_address": member.api_addr, "region": member.region, "zone": member.zone })
        });
        Reply::json(json!({ "nodes": nodes.collect::<Vec<_>>() }))
    }

    fn shown_member(&self, status: &ReplicaStatus, member: &MemberStatus) -> Json {
        json!({
            "hostname": format!("node-{}", member.id),
            "node_id": member.id.0,
            "api_address": member.api_addr,
            "cluster_address": member.peer_addr,
            "active_node": status.leader == Some(member.id),
            "voter": member.voter,
            "region": member.region,
            "sealed": member.sealed,
            "quarantined": member.quarantined,
            "last_echo": null,
            "last_contact_ms": member.last_contact_ms,
            "matched_index": member.matched,
            "last_index": member.last_index,
            "rtt_us": member.rtt_us,
            "echo_duration_ms": member.rtt_us.unwrap_or(0) / 1000,
            "clock_skew_ms": member.clock_skew_ms.unwrap_or(0),
            "version": api_version(&member.version),
            "upgrade_version": "",
            "redundancy_zone": member.zone,
        })
    }

    async fn step_down(&self, fields: &Fields) -> Result<Reply, Refusal> {
        let to = match fields.integer("node_id") {
            None => None,
            Some(id) => {
                Some(NodeId(u64::try_from(id).map_err(|_| {
                    Refusal::field("node_id", "must be a node id")
                })?))
            }
        };
        if let Some(to) = to
            && member(&self.barrier().replica().status(), to).is_none()
        {
            return Err(Refusal::field("node_id", "is not a member"));
        }
        let done = self
            .barrier()
            .replica()
            .step_down(to, CLUSTER_ACTION_TIME)
            .await;
        done.map(|()| Reply::none())
            .map_err(|why| Refusal::Unavailable(why.to_string()))
    }
}

/// The API version, from which clients derive the available features, and a version of Holdfast. Empty if that is not
/// known.
fn api_version(version: &str) -> String {
    if version.is_empty() {
        return String::new();
    }
    format!("{API_VERSION}+holdfast.{version}")
}

/// Writes the first transcript of the cluster.
fn record_init(
    txn: &mut Txn,
    options: &InitOptions,
    shares: &[Share],
    holders: &[Recipient],
) -> Result<(), TxnError> {
    let recipients: Vec<String> = holders.iter().map(Recipient::fingerprint).collect();
    let ceremony = json!({
        "kind": "init",
        "shares": options.shares,
        "threshold": options.threshold,
        "recipients": recipients,
    });
    txn.record_ceremony(Completed {
        ceremony: ceremony.to_string(),
        result: new_shares(shares, &recipients).to_string(),
        required: 0,
        participants: Vec::new(),
    })
}

pub(crate) fn member(status: &ReplicaStatus, id: NodeId) -> Option<&MemberStatus> {
    status.members.iter().find(|member| member.id == id)
}

/// The name of a role in responses.
pub(crate) const fn role_name(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
        Role::Quarantined => "quarantined",
        Role::Stopped => "stopped",
    }
}

pub(crate) fn count(fields: &Fields, name: &str) -> Result<u8, Refusal> {
    let given = fields
        .integer(name)
        .ok_or_else(|| Refusal::field(name, "is required"))?;
    u8::try_from(given).map_err(|_| Refusal::field(name, "must be 1 to 255"))
}
