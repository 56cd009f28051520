//! What the cluster and each of its nodes say about themselves.

use crate::failure::Failure;
use crate::response::{data_of, optional};
use crate::session::Session;
use futures::future::join_all;
use holdfast_client::{Client, Request};
use holdfast_readiness::{Facts, Node, Part};
use serde_json::Value as Json;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Longest wait for one answer of a node. It may ask other systems meanwhile.
const ANSWER_TIME: Duration = Duration::from_secs(15);
const SCHEDULES: &str = "sys/storage/raft/snapshot-auto";

pub(super) async fn collect(session: &Session) -> Result<Facts, Failure> {
    let get = |path: &str| read(session, &session.client, Request::get(path));
    // If this fails, there is no cluster to check.
    let seal = session.get("sys/seal-status").await?;
    if seal["sealed"] == true {
        let (what, next) = match seal["initialized"] == false {
            true => ("not initialized", "Run `holdfast operator init`."),
            false => (
                "sealed",
                "Key holders unseal it with `holdfast operator unseal`.",
            ),
        };
        let text = format!("nothing can be checked while the cluster is {what}");
        return Err(Failure::local(text).with_hint(next));
    }
    let members = get("sys/ha-status").await;
    let members = members.map(|found| list(&found, "nodes"));
    let asked = members.as_deref().unwrap_or_default().iter();
    let asked = asked.map(|member| ask(session, member));
    let token = get("auth/token/lookup-self").await;
    let token = token.unwrap_or_default();
    let jobs = read_if_served(session, "sys/jobs").await;
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    Ok(Facts {
        now_s: i64::try_from(now.unwrap_or_default().as_secs()).unwrap_or(i64::MAX),
        seal,
        nodes: join_all(asked).await,
        members,
        audit: get("sys/audit").await,
        own_accessor: token["accessor"].as_str().unwrap_or_default().to_owned(),
        // On a path that no policy names, only tokens for everything have rights.
        access: get("sys/access/holdfast-operator-check").await,
        schedules: schedules(session).await,
        leases: get("sys/leases/count").await,
        jobs: jobs.map(|found| list(&found, "parked")),
        holders: read_if_served(session, "sys/ceremonies/holders").await,
        game_days: read_if_served(session, "sys/gameday/results").await,
        // Earlier versions do not have the route.
        migration: get("sys/migration").await.unwrap_or_default(),
    })
}

async fn ask(session: &Session, member: &Json) -> Node {
    let id = member["node_id"].as_u64().unwrap_or_default();
    let address = member["api_address"].as_str().unwrap_or_default();
    let client = match session.client_of(address) {
        Ok(client) => client,
        Err(failure) => return Node::silent(id, &failure.first_line()),
    };
    // Followers answer with another code otherwise, which counts as a refusal.
    let health = Request::get("sys/health")
        .query("standbyok", "true")
        .query("sealedcode", "200")
        .query("haunhealthycode", "200")
        .query("uninitcode", "200");
    let health = read(session, &client, health).await;
    if let Err(why) = &health {
        return Node::silent(id, why);
    }
    let own = read(session, &client, Request::get("sys/ha-status")).await;
    let seals = read(session, &client, Request::get("sys/auto-unseal")).await;
    Node {
        id,
        own: own.map(|found| found["answered_by"].clone()),
        health,
        seals: seals.map(|found| list(&found, "seals")),
    }
}

fn list(found: &Json, name: &str) -> Vec<Json> {
    found[name].as_array().cloned().unwrap_or_default()
}

/// The data of a response, or the response itself if it has none.
async fn read(session: &Session, client: &Client, request: Request) -> Part<Json> {
    let answer = tokio::time::timeout(ANSWER_TIME, client.call(request)).await;
    let answer = answer.map_err(|_| "no answer in time".to_owned())?;
    let answer = answer.map_err(|error| session.failure(error).first_line())?;
    let data = answer.data().cloned().map(Json::Object);
    Ok(data.or(answer.body).unwrap_or_default())
}

/// Null from earlier versions, which do not have the route.
async fn read_if_served(session: &Session, path: &str) -> Part<Json> {
    let found = optional(session.client.call(Request::get(path)).await);
    let found = found.map_err(|error| session.failure(error).first_line())?;
    Ok(found.map(|found| data_of(&found)).unwrap_or_default())
}

/// The scheduled snapshots, each with settings and results.
async fn schedules(session: &Session) -> Part<Vec<Json>> {
    let get = |path: &str| read(session, &session.client, Request::get(path));
    let names = session.client.list(&format!("{SCHEDULES}/config")).await;
    let names = names.map_err(|error| session.failure(error).first_line())?;
    let mut schedules = Vec::new();
    for name in names {
        let mut schedule = get(&format!("{SCHEDULES}/config/{name}")).await?;
        let status = get(&format!("{SCHEDULES}/status/{name}")).await?;
        schedule["name"] = name.into();
        schedule["status"] = status;
        schedules.push(schedule);
    }
    Ok(schedules)
}
