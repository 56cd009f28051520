//! One tenant floods a node, while another works there from the same address.

use super::{Servers, start_audited};
use crate::access::post;
use crate::load;
use crate::programs::BenchPlan;
use crate::report::{Latency, progress};
use crate::results::BenchResults;
use anyhow::Context as _;
use holdfast_tests::{Http, binary};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::net::TcpSocket;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// More requests than a node queues.
const FLOODERS: usize = 3_000;
/// Enough to take every seat from one address.
const DIRECTORIES: usize = 48;
const NEIGHBORS: usize = 4;
/// The time in which the flood's connections are opened. It is not measured.
const RAMP: Duration = Duration::from_secs(8);
/// As `Retry-After` asks.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

type FloodRequest = fn(usize) -> (String, Value);

const FLOODS: [(&str, FloodRequest); 3] = [
    ("Writes", |number| (format!("noisy/kv/{number}"), json!({ "v": "s".repeat(256) }))),
    ("RSA-4096 keys", |number| {
        (format!("noisy/transit/keys/{number}"), json!({ "type": "rsa-4096" }))
    }),
    ("Hung LDAP logins", |number| {
        (
            format!("noisy/auth/ldap{}/login/{number}", number % DIRECTORIES),
            json!({ "password": "p" }),
        )
    }),
];

/// Measures the quiet tenant's requests during each flood.
pub(crate) async fn measure(plan: &BenchPlan, results: &mut BenchResults) -> anyhow::Result<()> {
    for _ in 0..plan.rounds {
        let (_cluster, servers) = start_audited(&binary()).await?;
        for (flood, quiet) in run_floods(&servers, plan.span).await? {
            results.table("Flood of another tenant").add(flood, &quiet.cells());
        }
    }
    Ok(())
}

async fn run_floods(
    servers: &Servers,
    span: Duration,
) -> anyhow::Result<Vec<(&'static str, Latency)>> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    // The kernel accepts connections, and nobody answers.
    let directory = socket.listen(4096)?;
    configure(&servers.root, &format!("ldap://{}", directory.local_addr()?)).await?;
    let made = post(&servers.root, "auth/token/create", json!({})).await?;
    let token = made["auth"]["client_token"].as_str().context("no token was created")?;
    let client = || Http::patient(&servers.addresses[0], &servers.ca).with_token(token);
    let mut rows = vec![("None", work(client(), span).await)];
    for (name, request) in FLOODS {
        progress(&format!("Holdfast: a tenant floods: {name}"));
        let (mut flood, noisy) = (JoinSet::new(), client());
        for _ in 0..FLOODERS {
            let noisy = noisy.clone();
            flood.spawn(async move {
                sleep(RAMP.mul_f64(fastrand::f64() * 0.75)).await;
                loop {
                    let (path, body) = request(fastrand::usize(..));
                    if !succeeds(&noisy, &path, Some(body)).await {
                        sleep(RETRY_PAUSE).await;
                    }
                }
            });
        }
        sleep(RAMP).await;
        rows.push((name, work(client(), span * 3).await));
        flood.shutdown().await;
    }
    Ok(rows)
}

async fn succeeds(client: &Http, path: &str, body: Option<Value>) -> bool {
    let status = client.status_only(path, body.map(|body| body.to_string())).await;
    status.is_ok_and(|status| status.is_success())
}

async fn work(client: Http, span: Duration) -> Latency {
    load::run(NEIGHBORS, span, move |_, number| {
        let client = client.clone();
        async move {
            match number % 3 {
                0 => {
                    succeeds(
                        &client,
                        "quiet/auth/userpass/login/u",
                        Some(json!({ "password": "p" })),
                    )
                    .await
                }
                1 => {
                    succeeds(&client, &format!("quiet/kv/{number}"), Some(json!({ "v": "s" })))
                        .await
                }
                _ => succeeds(&client, "quiet/kv/read", None).await,
            }
        }
    })
    .await
}

async fn configure(root: &Http, directory: &str) -> anyhow::Result<()> {
    for (path, body) in [
        ("sys/namespaces/noisy", json!({})),
        ("sys/namespaces/quiet", json!({})),
        ("noisy/sys/mounts/kv", json!({ "type": "kv" })),
        ("noisy/sys/mounts/transit", json!({ "type": "transit" })),
        ("quiet/sys/mounts/kv", json!({ "type": "kv" })),
        ("quiet/kv/read", json!({ "v": "s" })),
        ("quiet/sys/auth/userpass", json!({ "type": "userpass" })),
        ("quiet/auth/userpass/users/u", json!({ "password": "p" })),
    ] {
        post(root, path, body).await?;
    }
    for number in 0..DIRECTORIES {
        post(root, &format!("noisy/sys/auth/ldap{number}"), json!({ "type": "ldap" })).await?;
        let config = json!({ "url": directory, "userdn": "dc=example", "userattr": "uid" });
        post(root, &format!("noisy/auth/ldap{number}/config"), config).await?;
    }
    Ok(())
}
