//! `holdfast cluster fetch-ca`.

use super::now;
use crate::cli::EXIT_REFUSED;
use crate::failure::{Failure, cannot};
use crate::new_file::{self, WriteMode};
use crate::output::{one_line, print_stderr, quoted};
use crate::session::Session;
use clap::Args;
use futures::future::join_all;
use holdfast_bootstrap::{CA_FILE, FILE, Folder, FormingStatus, ListedNode, STATUS_PATH, Stage};
use holdfast_client::{Client, Request};
use holdfast_types::{parse_duration, rfc3339};
use serde::Deserialize as _;
use serde_json::json;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(250);
const ASK_TIME: Duration = Duration::from_secs(3);

/// Wait until the nodes of a bootstrap folder have found each other, and save their CA certificate.
///
/// Shows what the nodes wait for meanwhile. It accepts only a CA that the bootstrap key has signed,
/// and needs only the public bootstrap.toml. After that file has expired, pass the saved
/// certificate on instead.
#[derive(Args)]
pub(crate) struct FetchCa {
    /// The bootstrap folder.
    dir: PathBuf,
    /// Where to save the certificate. Defaults to ca.pem in the folder.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// How long to wait. The exit code is 2 after that.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_duration)]
    timeout: Duration,
}

async fn ask(client: &Client) -> Result<FormingStatus, String> {
    let answer = tokio::time::timeout(ASK_TIME, client.call(Request::get(STATUS_PATH))).await;
    let answer = answer.map_err(|_| "does not answer")?;
    let body = answer.map_err(|why| Failure::from(why).first_line())?.body.unwrap_or_default();
    FormingStatus::deserialize(&body["data"]).map_err(|_| "is not a Holdfast node".to_owned())
}

/// The verified CA of a node and what it waits for, once operators or key holders must act.
fn outcome(folder: &Folder, status: FormingStatus) -> Result<(String, Option<String>), String> {
    let waits_for = status.waits_for.as_deref().map(one_line);
    let needs_people = |text: &String| {
        ["the key holders", "a restore", "the setup"].iter().any(|start| text.starts_with(start))
    };
    let is_ready = match &waits_for {
        Some(text) => status.stage != Stage::Empty && needs_people(text),
        None => status.stage == Stage::Initialized,
    };
    if !is_ready {
        return Err(format!("waits for {}", waits_for.as_deref().unwrap_or("the other nodes")));
    }
    let ca = status.ca.filter(|ca| ca.is_endorsed_by(&folder.file.public_key));
    let foreign = || format!("has no CA that the key of this {FILE} has signed");
    Ok((ca.ok_or_else(foreign)?.certificate, waits_for))
}

impl FetchCa {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let folder = Folder::read(&self.dir)?;
        if folder.file.expires < now() {
            let expiry = rfc3339(folder.file.expires);
            return Err(Failure::local(format!("{FILE} expired at {expiry}, so its key proves no CA"))
                .with_hint("Get ca.pem from an operator, or from a node's directory. To restore a lost cluster, run `holdfast cluster prepare --for-restore`."));
        }
        let (certificate, waits_for) = self.wait(session, &folder).await?;
        let path = self.out.clone().unwrap_or_else(|| folder.path.join(CA_FILE));
        let written = new_file::open(&path, WriteMode::Public).and_then(|output| {
            output.as_file().write_all(certificate.as_bytes())?;
            output.finish()
        });
        written.map_err(cannot("write", &path))?;
        let path = std::path::absolute(&path).unwrap_or(path).display().to_string();
        let nodes: Vec<_> = folder.file.nodes.iter().map(|node| node.address.url()).collect();
        if session.out.is_json() {
            let shown = json!({ "ca_cert": path, "nodes": nodes, "waits_for": waits_for });
            return session.out.json(&shown);
        }
        // Only the first node takes a restore.
        let is_restore = waits_for.as_ref().is_some_and(|text| text.starts_with("a restore"));
        let addresses = if is_restore { nodes[0].clone() } else { nodes.join(",") };
        let next =
            waits_for.map_or_else(|| "has formed".to_owned(), |text| format!("waits for {text}"));
        session.out.line(&format!(
            "Saved the verified CA certificate. Clients and key holders use:\n\n  export HOLDFAST_ADDR={addresses}\n  export HOLDFAST_CACERT={}\n\nThe cluster {next}.",
            quoted(&path)
        ))
    }

    async fn wait(
        &self,
        session: &Session,
        folder: &Folder,
    ) -> Result<(String, Option<String>), Failure> {
        let nodes = &folder.file.nodes;
        let client = |node: &ListedNode| session.client_of(&node.address.url());
        let clients: Vec<Client> = nodes.iter().map(client).collect::<Result<_, _>>()?;
        let (started, mut shown) = (Instant::now(), vec![String::new(); nodes.len()]);
        loop {
            let statuses = join_all(clients.iter().map(ask)).await;
            // The first node is the last to be ready, unless it is gone.
            let first_decides = statuses[0]
                .as_ref()
                .is_ok_and(|status| status.stage != Stage::Empty && status.ca.is_some());
            let mut ready = None;
            for (at, status) in statuses.into_iter().enumerate() {
                match status.and_then(|status| outcome(folder, status)) {
                    Ok(found) if at == 0 || !first_decides => ready = ready.or(Some(found)),
                    Err(text) if text != shown[at] => {
                        print_stderr(&one_line(&format!("{}: {text}", nodes[at].address)));
                        shown[at] = text;
                    }
                    _ => {}
                }
            }
            if let Some(found) = ready {
                return Ok(found);
            }
            if started.elapsed() >= self.timeout {
                return Err(Failure::new(
                    EXIT_REFUSED,
                    "the cluster has not formed, and no CA was saved",
                ));
            }
            tokio::time::sleep(POLL).await;
        }
    }
}
