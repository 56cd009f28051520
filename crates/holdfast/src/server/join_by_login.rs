//! An empty node logs in to the cluster that exists, and creates the invitation for its own address.

use holdfast_bootstrap::{FILE, Folder, INVITATION_FILE, NodeAddress};
use holdfast_cli::failure::Failure;
use holdfast_cli::{Connection, MachineLogin};
use holdfast_client::{CallError, Client, HttpProxy, Request};
use serde_json::{Value as Json, json};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use zeroize::Zeroizing;

/// The methods with which a machine proves who it is.
const METHODS: [&str; 6] = ["aws", "azure", "cert", "gcp", "jwt", "kubernetes"];
/// The keys of their `config` that name files.
const FILE_KEYS: [&str; 5] = ["ca_cert", "client_cert", "client_key", "path", "token_path"];
/// Pause between two attempts of an empty node to get an invitation by logging in.
const LOGIN_PAUSE: Duration = Duration::from_secs(2);

/// The login of a folder, if it has one.
pub(super) fn method(folder: &Folder) -> Result<Option<MachineLogin>, Failure> {
    let Some(join) = &folder.file.join else {
        return Ok(None);
    };
    if !METHODS.contains(&join.method.as_str()) {
        let text = format!("must be one of {}", METHODS.join(", "));
        return Err(folder.source.error("bootstrap.join.method", &text).into());
    }
    let mut config = json!(join.config);
    for key in FILE_KEYS {
        if let Some(path) = config[key].as_str().map(|path| folder.path.join(path)) {
            config[key] = path.to_string_lossy().into();
        }
    }
    if join.method == "jwt" {
        config["remove_jwt_after_reading"] = false.into();
    }
    let mount_path = join.mount_path.as_deref().unwrap_or_default();
    let parsed = MachineLogin::parse(
        &json!({ "type": join.method, "mount_path": mount_path, "config": config }),
    );
    Ok(Some(parsed.map_err(|why| folder.source.error("bootstrap.join", &why))?))
}

/// Checks that this machine has the files with which it would log in.
pub(super) fn check_files(folder: &Folder) -> Result<(), Failure> {
    let config = json!(folder.file.join.as_ref().map(|join| &join.config));
    for key in FILE_KEYS {
        if let Some(file) = config[key].as_str().map(|path| folder.path.join(path))
            && let Err(why) = std::fs::File::open(&file)
        {
            let text = format!("cannot read {}: {why}", file.display());
            return Err(folder.source.error(&format!("bootstrap.join.config.{key}"), &text).into());
        }
    }
    Ok(())
}

/// A request that a control group holds back.
struct HeldRequest {
    client: Client,
    /// Its `wrap_info`.
    info: Json,
}

pub(super) struct JoinByLogin<'a> {
    folder: &'a Folder,
    address: NodeAddress,
    identity: &'a [PathBuf],
    held: Option<HeldRequest>,
    /// When the last attempt ended, and what the node has waited for since.
    last: Option<(Instant, String)>,
}

impl<'a> JoinByLogin<'a> {
    pub(super) fn new(folder: &'a Folder, address: &NodeAddress, identity: &'a [PathBuf]) -> Self {
        Self { folder, address: address.clone(), identity, held: None, last: None }
    }

    /// Returns an invitation, or what the node waits for.
    pub(super) async fn invitation(
        &mut self,
        members: &[NodeAddress],
    ) -> Result<Zeroizing<String>, String> {
        if let Some((_, why)) = self.last.as_ref().filter(|(at, _)| at.elapsed() < LOGIN_PAUSE) {
            return Err(why.clone());
        }
        let made = self.attempt(members).await;
        let why = made.as_ref().err().cloned().unwrap_or_else(|| "its admission".to_owned());
        self.last = Some((Instant::now(), why));
        made
    }

    async fn attempt(&mut self, members: &[NodeAddress]) -> Result<Zeroizing<String>, String> {
        let (client, answer) = match self.held.take() {
            Some(held) => {
                let request =
                    Request::post("sys/wrapping/unwrap", json!({ "token": held.info["token"] }));
                let answer = held.client.call(request).await;
                if answer.as_ref().is_err_and(is_undecided) {
                    return Err(self.hold(held));
                }
                (held.client, answer)
            }
            None => {
                let client = self.log_in(members).await?;
                let standby = self.folder.listed(&self.address).is_some_and(|node| node.standby);
                let path = format!("sys/cluster/invite/{}", self.address);
                let body = if standby { json!({ "standby": true }) } else { json!({}) };
                let answer = client.call(Request::post(&path, body)).await;
                (client, answer)
            }
        };
        let body = answer.map(|answer| answer.body.unwrap_or_default());
        if let Some(info) =
            body.as_ref().ok().map(|body| &body["wrap_info"]).filter(|it| it.is_object())
        {
            return Err(self.hold(HeldRequest { client, info: info.clone() }));
        }
        // The token expires anyway.
        drop(client.call(Request::post("auth/token/revoke-self", json!({}))).await);
        let refused =
            |why| format!("an invitation from sys/cluster/invite/{}: {why}", self.address);
        let body = body.map_err(refused)?;
        Ok(Zeroizing::new(body["data"]["token"].as_str().unwrap_or_default().to_owned()))
    }

    fn hold(&mut self, held: HeldRequest) -> String {
        self.held = Some(held);
        "the approval of its request to join: `holdfast approvals`".to_owned()
    }

    async fn log_in(&self, members: &[NodeAddress]) -> Result<Client, String> {
        let Some(login) = method(self.folder).map_err(|failure| failure.text)? else {
            return Err(format!(
                "an invitation in {}, because {FILE} has no [bootstrap.join]; `holdfast operator members replace` or `holdfast cluster invite` creates one",
                self.folder.path.join(INVITATION_FILE).display()
            ));
        };
        let ca_file = self.folder.ca_file();
        if !ca_file.exists() {
            let file = ca_file.display();
            return Err(format!("{file}, with which it verifies the cluster before it logs in"));
        }
        let connection = Connection {
            addresses: members.iter().map(NodeAddress::url).collect(),
            authority: Some(ca_file),
            certificate: self.identity.first().cloned(),
            key: self.identity.get(1).cloned(),
            proxy: Some(HttpProxy::default()),
            ..Connection::default()
        };
        let failed = |why| Failure::caused_by("its login to succeed", &why).text;
        login.log_in(&connection).await.map_err(failed)
    }
}

/// Whether a held request still waits for its approvals, or may.
fn is_undecided(error: &CallError) -> bool {
    error.status().is_none_or(|status| status >= 500)
        || error.to_string().contains("needs further authorization")
}
