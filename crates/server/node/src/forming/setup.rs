//! The leader applies the setup of its bootstrap folder, as a client of its own API.

use super::backups::has_archive;
use super::founder::{FormingStep, Founder};
use crate::config::Config;
use crate::start::listener_options;
use holdfast_api::{Listener, ListenerOptions, Security};
use holdfast_bootstrap::{BackupLocation, SetupAttempt};
use holdfast_client::{CallError, Client, Token};
use holdfast_request::NodeService;
use holdfast_sanitize::one_line;
use serde_json::{Value as Json, json};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use zeroize::Zeroizing;

/// Maximum time that one attempt to apply the setup of a bootstrap folder waits for the first backup.
const FIRST_BACKUP_TIME_MAX: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(250);
const SCHEDULES: &str = "sys/storage/raft/snapshot-auto";

/// Tries once to end the setup. The error is what the cluster waits for.
pub(super) async fn attempt(
    founder: &Arc<Founder>,
    service: &Arc<NodeService>,
    config: &Config,
) -> Result<(), String> {
    let (core, own) = (service.core(), &founder.options.address);
    let failed = |why: &str| format!("the setup to succeed on {own}: {}", one_line(why));
    let (token, journal) = core.begin_setup().await.map_err(|why| failed(&why.to_string()))?;
    let applied = async {
        founder.pass(FormingStep::BeginSetup).await?;
        apply(founder, service, config, &token, journal).await?;
        founder.pass(FormingStep::EndSetup).await
    };
    let applied = applied.await.map_err(|why| failed(&why));
    let ended = core.end_setup(&token, applied.as_ref().err().map(String::as_str)).await;
    applied.and(ended.map_err(|why| failed(&why.to_string())))
}

async fn apply(
    founder: &Arc<Founder>,
    service: &Arc<NodeService>,
    config: &Config,
    token: &Zeroizing<String>,
    journal: String,
) -> Result<(), String> {
    // The usual listener can require a client certificate or a proxy.
    let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let options =
        ListenerOptions { addr, security: Security::PlainLoopback, ..listener_options(config) };
    let listener = Listener::bind(options).await.map_err(|why| why.to_string())?.secondary();
    let url = format!("http://{}", listener.local_addr());
    let work = async {
        let (own, address, secret) = (Arc::clone(founder), url.clone(), token.clone());
        let (node, runtime) = (Arc::clone(service), tokio::runtime::Handle::current());
        let apply = move || {
            // The caller is inside a runtime of its own, so it cannot enter this one.
            let save_journal = &|text: String| {
                let (node, token) = (Arc::clone(&node), secret.clone());
                let (sender, saved) = std::sync::mpsc::channel();
                runtime.spawn(async move {
                    sender.send(node.core().save_setup_journal(&token, &text).await)
                });
                saved.recv().map_err(|why| why.to_string())?.map_err(|why| why.to_string())
            };
            let (folder, address, token, journal) = (&*own.folder, &*address, &**secret, &*journal);
            (own.options.apply)(&SetupAttempt { folder, address, token, journal, save_journal })
        };
        tokio::task::spawn_blocking(apply).await.map_err(|_| "it has panicked".to_owned())??;
        let Some(location) = &founder.folder.file.backup else {
            return Ok(());
        };
        let client = Client::builder().addr(&url).token(Token::new(token.as_str())).build();
        await_first_backup(service, &client.map_err(|why| why.to_string())?, location).await
    };
    tokio::select! {
        done = work => done,
        () = listener.serve(Arc::clone(service), std::future::pending()) => unreachable!("it is never stopped"),
    }
}

/// Until the location has an archive, a cluster that loses all its disks would come back empty.
async fn await_first_backup(
    service: &NodeService,
    client: &Client,
    location: &BackupLocation,
) -> Result<(), String> {
    let (started, url) = (Instant::now(), &location.url);
    let text = |why: CallError| why.to_string();
    let names = client.list(&format!("{SCHEDULES}/config")).await.map_err(text)?;
    while !names.is_empty() && started.elapsed() < FIRST_BACKUP_TIME_MAX {
        for name in &names {
            let status = client.read(&format!("{SCHEDULES}/status/{name}")).await.map_err(text)?;
            let status = Json::Object(status.and_then(|it| it.data).unwrap_or_default());
            if let Some(why) = status["last_snapshot_error"].as_str().filter(|why| !why.is_empty())
            {
                client.write(&format!("{SCHEDULES}/run/{name}"), json!({})).await.map_err(text)?;
                return Err(format!("the first snapshot of schedule {name} has failed: {why}"));
            }
            if status["last_snapshot_time"].is_string()
                && has_archive(service.core(), location).await?
            {
                return Ok(());
            }
        }
        tokio::time::sleep(POLL).await;
    }
    Err(format!("no schedule of the setup has saved a snapshot to {url}"))
}
