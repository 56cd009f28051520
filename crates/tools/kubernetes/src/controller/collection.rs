//! Follows the resources in Kubernetes: lists all, then watches for changes from there.

use super::health::ApiHealth;
use super::resource::{Key, Resource};
use crate::api::{ApiError, ApiServer};
use serde_json::Value as Json;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::mpsc::Sender;
use tokio::time::sleep;

/// So many objects of the largest size, 1.5 MiB, fit into one answer.
const PAGE: usize = 20;
/// Pause after a failure, which doubles up to the maximum.
const PAUSE: Duration = Duration::from_secs(1);
/// Maximum backoff after the controller fails to watch `HoldfastSecret` resources.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// What happened in Kubernetes or to a secret.
pub(super) enum Event {
    /// These are all resources.
    All(Vec<Resource>),
    /// A new or changed one.
    Set(Box<Resource>),
    Deleted(Key),
    /// The secret of this resource may have changed in Holdfast.
    Changed(Key),
}

pub(super) async fn follow(
    api: &ApiServer,
    path: &str,
    events: &Sender<Event>,
    health: &ApiHealth,
) -> Infallible {
    let mut pause = PAUSE;
    loop {
        match list_and_watch(api, path, events, health).await {
            // The version is too old to go on from.
            Ok(()) => pause = PAUSE,
            Err(error) => {
                health.set(false);
                let error = error.text();
                tracing::warn!(%error, "cannot watch HoldfastSecrets, will retry");
                pause = (pause * 2).min(PAUSE_MAX);
            }
        }
        sleep(pause).await;
    }
}

/// Returns when everything must be listed again.
async fn list_and_watch(
    api: &ApiServer,
    path: &str,
    events: &Sender<Event>,
    health: &ApiHealth,
) -> Result<(), ApiError> {
    let (all, mut version) = list(api, path).await?;
    if events.send(Event::All(all)).await.is_err() {
        return Ok(());
    }
    loop {
        let mut watch = api.watch(path, &version).await?;
        health.set(true);
        while let Some(event) = watch.next().await? {
            let object = &event["object"];
            let event = match event["type"].as_str() {
                Some("ADDED" | "MODIFIED") => {
                    Resource::read(object).map(|resource| Event::Set(Box::new(resource)))
                }
                Some("DELETED") => {
                    Resource::read(object).map(|resource| Event::Deleted(resource.key()))
                }
                Some("BOOKMARK") => None,
                _ => return Ok(()),
            };
            if let Some(current) = object["metadata"]["resourceVersion"].as_str() {
                current.clone_into(&mut version);
            }
            if let Some(event) = event
                && events.send(event).await.is_err()
            {
                return Ok(());
            }
        }
    }
}

async fn list(api: &ApiServer, path: &str) -> Result<(Vec<Resource>, String), ApiError> {
    let mut all = Vec::new();
    let mut next = String::new();
    loop {
        let query: String = url::form_urlencoded::byte_serialize(next.as_bytes()).collect();
        let page =
            api.get(&format!("{path}?limit={PAGE}&continue={query}")).await?.ok_or_else(|| {
                ApiError::Refused {
                    status: 404,
                    message: "the CustomResourceDefinition of HoldfastSecret is missing".to_owned(),
                }
            })?;
        let items = page["items"].as_array();
        all.extend(items.into_iter().flatten().filter_map(Resource::read));
        let text = |value: &Json| value.as_str().unwrap_or_default().to_owned();
        next = text(&page["metadata"]["continue"]);
        if next.is_empty() {
            return Ok((all, text(&page["metadata"]["resourceVersion"])));
        }
    }
}
