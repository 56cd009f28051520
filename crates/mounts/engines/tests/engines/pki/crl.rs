//! A CRL lists every revocation, or clients and operators are told that it does not.

use super::with_root;
use holdfast_barrier::Name;
use holdfast_contract::mounts;
use holdfast_fixture::{TestCluster, text};
use holdfast_types::{Class, NamespaceId};
use serde_json::json;
use std::time::Duration;
use x509_parser::prelude::{CertificateRevocationList, FromDer};

async fn entries(cluster: &TestCluster) -> usize {
    let shown = cluster.data("pki/cert/crl").await;
    let pem = x509_parser::pem::parse_x509_pem(text(&shown, "certificate").as_bytes());
    let der = pem.unwrap().1.contents;
    let (_, crl) = CertificateRevocationList::from_der(&der).unwrap();
    crl.iter_revoked_certificates().count()
}

#[tokio::test]
async fn expired_revocations_hide_no_others() {
    let (cluster, _) = with_root("ec", 256).await;
    let barrier = cluster.node.0.barrier();
    for batch in 0..26 {
        let mut txn = barrier.begin_local().unwrap();
        let mount = mounts::at(&mut txn, NamespaceId::ROOT, "pki").unwrap();
        let root = Name::new(NamespaceId::ROOT, Class::Engine).with(mount.unwrap().id.to_string());
        for at in 0..4_000 {
            let serial = format!("01:{batch:02x}:{:02x}:{:02x}", at / 256, at % 256);
            let not_after_s = if at < 20 { u32::MAX } else { 0 };
            let record = postcard::to_vec(&(1_u8, "deleted", 0_u64, not_after_s)).unwrap();
            let name = root.clone().with_all(["revoked", "deleted", &serial]);
            txn.put(&name, record.into()).unwrap();
        }
        barrier.commit(txn, Duration::from_secs(60)).await.unwrap();
    }
    // A slow machine must not miss the request's deadline.
    tokio::time::pause();
    cluster.post("pki/crl/rotate", json!({})).await;
    assert_eq!(entries(&cluster).await, 26 * 20);
    let listed = cluster.list("pki/certs/revoked").await.unwrap();
    assert!(listed.warnings.concat().contains("after"));
    assert_eq!(listed.data.unwrap()["keys"][99_999], "01:18:0f:9f");
}

#[tokio::test]
async fn stuck_crl_is_reported_until_it_is_built() {
    for (path, field, stuck, repaired, why) in [
        ("pki/config/crl", "max_crl_entries", "1", "9", "more than 1"),
        ("pki/issuer/default", "usage", "issuing-certificates", "crl-signing", "no issuer"),
    ] {
        let (cluster, _) = with_root("ec", 256).await;
        let role = json!({ "allow_any_name": true, "key_type": "ec", "generate_lease": true });
        cluster.post("pki/roles/r", role).await;
        let revoke = async |route: &str| {
            let body = json!({ "common_name": "a", "ttl": "1h" });
            let id = cluster.post("pki/issue/r", body).await.lease.unwrap().lease_id;
            let path = format!("sys/leases/{}", route.replace("ID", &id));
            cluster.post(&path, json!({})).await.warnings.concat()
        };
        let parked = async || cluster.data("sys/jobs").await["parked"].to_string();
        assert_eq!(revoke("revoke/ID").await, "");
        cluster.post(path, json!({ field: stuck })).await;
        for route in ["revoke/ID", "revoke-prefix/pki"] {
            assert!(revoke(route).await.contains(why), "{path} {route}");
            assert!(parked().await.contains(why));
            cluster.other.lead().await;
        }
        assert!(parked().await.contains(why));
        assert_eq!(entries(&cluster).await, 1);
        if field == "max_crl_entries" {
            let rotated = cluster.post("pki/crl/rotate", json!({})).await;
            assert_eq!(rotated.data.unwrap()["success"], false);
        }

        cluster.post(path, json!({ field: repaired })).await;
        assert_eq!(entries(&cluster).await, 3);
        cluster.other.lead().await;
        assert_eq!(parked().await, "[]");
    }
}
