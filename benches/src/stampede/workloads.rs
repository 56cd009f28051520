//! Workloads that start together. Each opens a connection, logs in with Kubernetes auth and reads three secrets, without
//! retries.

use super::{Servers, peak_mib};
use crate::access::post;
use crate::report::{Latency, progress};
use crate::store::Store as _;
use crate::usage::Usage;
use anyhow::{Context as _, ensure};
use axum::serve::ListenerExt as _;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::{StreamExt as _, stream};
use holdfast_tests::Http;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpSocket;
use tokio::time::{Instant, sleep, sleep_until};

const WORKLOADS: u32 = 10_000;
const AT_ONCE: usize = 2_000;
/// The time over which their starts are spread.
const RAMP: Duration = Duration::from_secs(10);
/// The workloads are replicas of this many services, each with its own account.
const ACCOUNTS: u32 = 100;
const REVIEW_TIME: Duration = Duration::from_millis(50);
const SECRETS: u64 = 3;

/// How the workloads started.
pub(super) struct Started {
    /// Until the last one had its secrets.
    pub(super) seconds: f64,
    /// From when each was due to start until it had its secrets.
    pub(super) each: Latency,
    pub(super) peak_mib: f64,
}

pub(super) async fn start(servers: &Servers) -> anyhow::Result<Started> {
    configure(servers, &serve_reviews()?).await?;
    let ca: Arc<str> = servers.ca.as_str().into();
    let before = Usage::now(&servers.kv.processes());
    let began = Instant::now();
    let due = stream::iter(0..WORKLOADS).zip(stream::iter(servers.addresses.iter().cycle()));
    let running = due.map(|(number, address)| {
        let (due, address, ca) =
            (began + RAMP * number / WORKLOADS, address.clone(), Arc::clone(&ca));
        tokio::spawn(async move {
            sleep_until(due).await;
            let client = Http::patient(&address, &ca);
            run(&client, number % ACCOUNTS).await.map(|()| due.elapsed())
        })
    });
    let mut results = running.buffer_unordered(AT_ONCE);
    let (mut took, mut failed) = (Vec::new(), 0);
    while let Some(result) = results.next().await {
        match result? {
            Ok(time) => took.push(time),
            Err(error) => {
                if failed == 0 {
                    progress(&format!("first failure: {error:#}"));
                }
                failed += 1;
            }
        }
    }
    Ok(Started {
        seconds: began.elapsed().as_secs_f64(),
        each: Latency {
            usage: Usage::now(&servers.kv.processes()).per_request(before, WORKLOADS.into()),
            ..Latency::of(took, began.elapsed(), failed)
        },
        peak_mib: peak_mib(servers)?,
    })
}

async fn configure(servers: &Servers, reviews: &str) -> anyhow::Result<()> {
    let config = json!({ "kubernetes_host": reviews, "kubernetes_ca_cert": servers.ca, "disable_local_ca_jwt": true });
    let role = json!({
        "bound_service_account_names": "*",
        "bound_service_account_namespaces": "shop",
        "audience": "bench",
        "token_policies": "bench",
        "token_ttl": "1h",
    });
    post(&servers.root, "sys/auth/kubernetes", json!({ "type": "kubernetes" })).await?;
    post(&servers.root, "auth/kubernetes/config", config).await?;
    post(&servers.root, "auth/kubernetes/role/app", role).await?;
    for key in 0..SECRETS {
        ensure!(servers.kv.write(0, key, &"s".repeat(256)).await, "cannot write a secret");
    }
    Ok(())
}

async fn run(client: &Http, account: u32) -> anyhow::Result<()> {
    let name = format!("app-{account}");
    let claims = json!({
        "aud": ["bench"],
        "sub": format!("system:serviceaccount:shop:{name}"),
        "iat": 1_700_000_000,
        "exp": u32::MAX,
        "kubernetes.io": { "namespace": "shop", "serviceaccount": { "name": name, "uid": name } },
    });
    let parts = [r#"{"alg":"RS256"}"#, &claims.to_string(), &"s".repeat(256)]
        .map(|part| URL_SAFE_NO_PAD.encode(part));
    let login =
        post(client, "auth/kubernetes/login", json!({ "role": "app", "jwt": parts.join(".") }))
            .await?;
    let client = client
        .with_token(login["auth"]["client_token"].as_str().context("the login gave no token")?);
    for key in 0..SECRETS {
        let status = client.status_only(&format!("secret/data/bench/{key}"), None).await?;
        ensure!(status == 200, "a read got {status}");
    }
    Ok(())
}

/// Starts a mock of the TokenReview API, and returns its URL.
fn serve_reviews() -> anyhow::Result<String> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    let url = format!("http://{}", socket.local_addr()?);
    let listener = socket.listen(4096)?.tap_io(|stream| drop(stream.set_nodelay(true)));
    let reviews = axum::Router::new().fallback(async |body: String| {
        sleep(REVIEW_TIME).await;
        review(&body).ok_or(axum::http::StatusCode::BAD_REQUEST)
    });
    tokio::spawn(axum::serve(listener, reviews).into_future());
    Ok(url)
}

fn review(body: &str) -> Option<String> {
    let request: Value = serde_json::from_str(body).ok()?;
    let claims = request["spec"]["token"].as_str()?.split('.').nth(1)?;
    let claims: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).ok()?).ok()?;
    let user = json!({ "username": claims["sub"], "uid": claims["kubernetes.io"]["serviceaccount"]["uid"] });
    Some(
        json!({ "status": { "authenticated": true, "audiences": claims["aud"], "user": user } })
            .to_string(),
    )
}
