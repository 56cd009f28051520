//! A flood of reads cannot fill memory or the stored state.

use super::recent::{Access, Recent};
use super::{ENTITY_FINDINGS_MAX, FINDINGS_MAX, Settings, findings, profile};
use crate::NodeService;
use holdfast_barrier::{Barrier, Freshness, ScanGuard, SystemEnvironment, Tally};
use holdfast_contract::{
    Caller, Client, Incoming, MountEntry, Namespace, Operation, Refusal, mounts,
};
use holdfast_core::NodeInfo;
use holdfast_machine::testing::MemoryReplica;
use holdfast_types::{CanonPath, NamespaceId};
use serde_json::{Value as Json, json};
use std::sync::Arc;

fn caller(name: &str) -> Caller {
    Caller {
        token: holdfast_contract::CallerToken::new(""),
        token_key: String::new(),
        accessor: String::new(),
        policies: vec!["root".to_owned()],
        display_name: name.to_owned(),
        home: Arc::new(Namespace::root()),
        entity_id: name.to_owned(),
        identity: None,
        lease_owner: String::new(),
        leases_end_ms: 0,
        last_use: false,
    }
}

fn access(mount: &Arc<MountEntry>, path: &str, name: &str) -> Access {
    let path = CanonPath::parse(path).unwrap();
    Access::new((NamespaceId::ROOT, mount, &path), &caller(name), None)
}

fn add(service: &NodeService, access: Access) {
    let unseal = service.barrier().current_unseal().unwrap();
    service.accesses.add(&unseal, access);
}

async fn post(service: &NodeService, token: &str, path: &str, body: Json) -> Json {
    let Json::Object(body) = body else { panic!("a body is an object") };
    let incoming = Incoming {
        request_id: String::new(),
        operation: Operation::Write,
        path: CanonPath::parse(path).unwrap(),
        namespace: String::new(),
        token: Some(token.to_owned()).filter(|token| !token.is_empty()),
        body,
        query: Vec::new(),
        client: Client::default(),
        freshness: Freshness::Linearizable,
    };
    let answer = Box::pin(service.handle(incoming)).await;
    let reply = answer.result.unwrap_or_else(|why| panic!("{path}: {why}"));
    reply.data.map_or(Json::Null, Json::Object)
}

/// An unsealed node that reports at once, and a mount.
async fn node() -> (NodeService, Arc<MountEntry>) {
    let replica = Arc::new(MemoryReplica::new());
    let info = NodeInfo {
        version: "1.2.3".to_owned(),
        cluster_name: "tests".to_owned(),
        audit_directory: None,
        snapshot_directory: None,
    };
    let service =
        NodeService::new(Arc::new(Barrier::new(replica, Arc::new(SystemEnvironment))), info);
    let keys = json!({ "secret_shares": 1, "secret_threshold": 1 });
    let made = post(&service, "", "sys/init", keys).await;
    post(&service, "", "sys/unseal", json!({ "key": made["keys"][0] })).await;
    let root = made["root_token"].as_str().unwrap();
    post(&service, root, "sys/mounts/kv", json!({ "type": "kv" })).await;
    let config = json!({ "learning_time": 0 });
    post(&service, root, "sys/unusual-access/config", config).await;
    let mut txn = service.barrier().begin_local().unwrap();
    let mount = mounts::at(&mut txn, NamespaceId::ROOT, "kv").unwrap();
    assert_eq!(Settings::load(&mut txn).unwrap().learning_s, 0);
    (service, mount.unwrap())
}

async fn compare(service: &NodeService) -> Result<(), Refusal> {
    // Each call compares a limited number.
    for _ in 0..5 {
        service.compare_accesses().await?;
    }
    Ok(())
}

#[tokio::test]
async fn flood_cannot_grow_the_stored_state() {
    let (service, mount) = node().await;
    let count = |name: &holdfast_barrier::Name| {
        service.barrier().begin_local().unwrap().count_below(name, ScanGuard::PointInTime).unwrap()
    };
    let profiles = profile::profiles_of_mount(NamespaceId::ROOT, mount.id);
    for number in 0..250 {
        let path = format!("one/{number}");
        add(&service, access(&mount, &path, "web"));
    }
    compare(&service).await.unwrap();
    assert_eq!(count(&profiles), 101, "a directory has a limit of its own");
    for round in 0..3 {
        for number in 0..4_000 {
            let path = format!("{round}-{number}/a");
            add(&service, access(&mount, &path, "web"));
        }
        compare(&service).await.unwrap();
    }
    assert_eq!(count(&profiles), 9_001);
    assert_eq!(service.accesses.left_out(), 0);

    for number in 0..1_000 {
        let name = format!("caller-{number}");
        add(&service, access(&mount, "one/1", &name));
    }
    compare(&service).await.unwrap();
    assert_eq!(count(&findings(NamespaceId::ROOT)), FINDINGS_MAX);
    assert_eq!(service.barrier().tally(Tally::UnusualAccess), 1_000);
    assert_eq!(count(&profiles), 9_001);
}

#[tokio::test]
async fn invented_names_hide_nobody() {
    let (service, mount) = node().await;
    let path = CanonPath::parse("a").unwrap();
    let read = async |entity_id: &str, names: &[String]| {
        for name in names {
            let mut caller = caller(name);
            entity_id.clone_into(&mut caller.entity_id);
            let place = (NamespaceId::ROOT, &mount, &path);
            add(&service, Access::new(place, &caller, None));
        }
        compare(&service).await.unwrap();
        let mut txn = service.barrier().begin_local().unwrap();
        let all = findings(NamespaceId::ROOT);
        txn.count_below(&all, ScanGuard::PointInTime).unwrap()
    };
    let usual = ["db".to_owned()];
    let invented: Vec<String> = (0..200).map(|number| format!("token-{number}")).collect();
    assert_eq!(read("1", &usual).await, 0);
    assert_eq!(read("1", &invented).await, 0, "it is the same entity");
    assert_eq!(read("2", &usual).await, 1, "another one has its name");
    assert_eq!(read("2", &invented).await, 1);
    assert_eq!(read("", &invented).await, 1 + ENTITY_FINDINGS_MAX);
    assert_eq!(read("3", &usual).await, 2 + ENTITY_FINDINGS_MAX);
}

#[tokio::test]
async fn flood_cannot_grow_memory() {
    let (service, mount) = node().await;
    let mut recent = Recent::default();
    let path = |number| format!("{}/{number}", "a".repeat(1_000));
    let mut refused = 0;
    for number in 0..50_000 {
        refused += usize::from(!recent.add(access(&mount, &path(number), "web"), 1));
        if number % 2 == 0 {
            drop(recent.take(1));
        }
    }
    let (counted, waiting) = recent.len();
    assert_eq!(refused, 50_000 - counted);
    assert!(counted * 1_000 < 8 * 1024 * 1024 && waiting <= counted);
    // What is known is still counted, and the next hour begins with nothing.
    assert!(recent.add(access(&mount, &path(1), "web"), 1));
    assert!(recent.add(access(&mount, "new", "web"), 60 * 60 * 1000));
    assert_eq!(recent.len().0, 1);
    for number in 0..50_000 {
        recent.add(access(&mount, &number.to_string(), "web"), 1);
    }
    assert_eq!(recent.len().1, 5_000, "nobody compares them");
    assert!(recent.add(access(&mount, "a", "db"), 1), "others have room");

    // Nobody empties the queue.
    for _ in 0..100_000 {
        add(&service, access(&mount, "a", "web"));
    }
    assert!(service.accesses.left_out() > 90_000);
}
