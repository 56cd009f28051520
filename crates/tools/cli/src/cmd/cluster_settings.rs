//! `holdfast cluster settings`.

use crate::failure::Failure;
use crate::input::confirm;
use crate::output::print_stderr;
use crate::response::{data_of, without_nulls};
use crate::session::{Session, lockout};
use clap::Args;
use holdfast_client::Request;
use serde::Serialize;
use serde_json::json;

const PATH: &str = "sys/cluster/settings";

/// Show or change the display name, TLS names, trusted proxies and read leases of the cluster.
///
/// Unsealed nodes apply a change within seconds, without a restart. Lists are separated by commas,
/// and replace the previous list. Names and addresses in a node's configuration file apply in
/// addition; its other keys apply unless they are set here. Requires `sudo` on sys/cluster/settings.
#[derive(Args, Serialize)]
pub(crate) struct SettingsArgs {
    /// Name by which key holders and operators recognize the cluster.
    #[arg(long, value_name = "NAME")]
    display_name: Option<String>,
    /// Address in links for key holders, such as the load balancer's. An empty one removes it.
    #[arg(long, value_name = "URL")]
    holder_address: Option<String>,
    /// Further DNS names and IP addresses in every node's certificate.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    tls_names: Option<Vec<String>>,
    /// TCP proxies whose PROXY header names the client.
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    proxy_protocol_authorized_addrs: Option<Vec<String>>,
    /// `allow_authorized`, or `deny_unauthorized` to close all other connections, also yours.
    #[arg(long, value_name = "BEHAVIOR")]
    proxy_protocol_behavior: Option<String>,
    /// HTTP proxies whose X-Forwarded-For header names the client.
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    x_forwarded_for_authorized_addrs: Option<Vec<String>>,
    /// Number of entries at the end of X-Forwarded-For that are further proxies.
    #[arg(long, value_name = "COUNT")]
    x_forwarded_for_hop_skips: Option<u32>,
    /// Whether to reject X-Forwarded-For from other addresses.
    #[arg(long, value_name = "BOOL")]
    x_forwarded_for_reject_not_authorized: Option<bool>,
    /// Whether to reject requests without X-Forwarded-For, also yours.
    #[arg(long, value_name = "BOOL")]
    x_forwarded_for_reject_not_present: Option<bool>,
    /// Whether nodes answer linearizable reads locally, under read leases.
    #[arg(long, value_name = "BOOL")]
    read_leases: Option<bool>,
    /// IDs of the nodes that hold read leases. Without IDs and regions, all do.
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    read_lease_holders: Option<Vec<u64>>,
    /// Regions whose nodes hold read leases.
    #[arg(long, value_name = "REGION", value_delimiter = ',')]
    read_lease_regions: Option<Vec<String>>,
    /// Whether writes need the same one of `create` and `update` as in Vault. Run `operator check` first.
    #[arg(long, value_name = "BOOL")]
    vault_create_update: Option<bool>,
    /// How long a disabled mount can be undeleted, such as 168h. 0 erases its data at once.
    #[arg(long, value_name = "DURATION")]
    deleted_mount_retention: Option<String>,
    /// Whether database plugins are kept from the node's files, like all other plugins.
    #[arg(long, value_name = "BOOL")]
    sandbox_database_plugins: Option<bool>,
    /// Settings to remove, such as `tls_names`.
    #[arg(long, value_name = "SETTING", value_delimiter = ',')]
    unset: Option<Vec<String>>,
    /// Do not ask before a change after which the node would reject this command.
    #[arg(long)]
    #[serde(skip)]
    yes: bool,
}

impl SettingsArgs {
    pub(crate) async fn run(mut self, session: &Session) -> Result<(), Failure> {
        for name in self.unset.iter_mut().flatten() {
            *name = name.replace('-', "_");
        }
        let mut changes = without_nulls(&json!(self));
        let request = if changes.is_empty() {
            Request::get(PATH)
        } else {
            Request::post(PATH, changes.clone().into())
        };
        let mut result = session.client.call(request).await;
        if let Some(warning) = lockout(&result) {
            print_stderr(&warning);
            confirm("Change it anyway?", self.yes)?;
            changes.insert("allow_lockout".to_owned(), true.into());
            result = session.client.call(Request::post(PATH, changes.into())).await;
        }
        let settings = data_of(&session.answered(PATH, result).await?);
        if session.out.is_json() {
            return session.out.json(&settings);
        }
        session.out.pairs(&without_nulls(&settings))
    }
}
