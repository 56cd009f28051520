//! Tests of the limits of an engine that the compiler cannot check. `Context`'s documentation tests the others.

use holdfast_barrier::HmacPurpose;
use holdfast_contract::{
    Class, Kind, Kinds, Method, MountHmac, MountTxn, Reply, Route, SysMethod, mounts,
};
use holdfast_fixture::{TestCluster, expect_refusal};
use holdfast_types::{MountId, NamespaceId};
use serde_json::json;

#[tokio::test]
async fn engine_that_leaves_its_mount_is_refused() {
    let cluster = TestCluster::open().await;
    for path in ["sys/mounts/one", "sys/mounts/two"] {
        cluster.post(path, json!({ "type": "rogue" })).await;
    }
    cluster.post("one/name", json!({})).await;
    let node = &cluster.node;
    let token = cluster.token(json!({ "num_uses": 99 })).await;
    let ways = "name credential discard login token lease approval mfa accessor anchor user groups";
    for how in ways.split(' ') {
        let why = expect_refusal(node.write(&token, &format!("two/{how}"), json!({})).await);
        assert!(format!("{why:?}").contains("outside its"), "{how}: {why:?}");
    }
}

#[tokio::test]
async fn built_in_mounts_are_confined_although_their_ids_repeat() {
    let cluster = TestCluster::open().await;
    let txn = &mut cluster.node.0.barrier().begin_local().unwrap();
    let name = MountTxn::new(txn, NamespaceId::ROOT, mounts::CUBBYHOLE).root();
    let mut tenant = MountTxn::new(txn, NamespaceId([1; 16]), mounts::CUBBYHOLE);
    assert!(tenant.contains(&name).is_err());
    let mut tools = MountTxn::new(txn, NamespaceId::ROOT, mounts::SYSTEM);
    assert!(tools.contains(&tools.root()).is_err());
}

#[tokio::test]
async fn hmacs_of_mounts_have_the_released_messages() {
    let cluster = TestCluster::open().await;
    let txn = &mut cluster.node.0.barrier().begin_local().unwrap();
    let (id, state) = (MountId(*b"0123456789abcdef"), *b"state   ");
    for (purpose, message) in [
        (MountHmac::AcmeNonce, &*format!("pki acme nonce\0{id}")),
        (MountHmac::AppRoleSecretId, "approle\0"),
        (MountHmac::DeviceCode, &format!("device code\0{id}\0")),
        (MountHmac::DeviceTpm, &format!("device tpm\0{id}\0")),
        (MountHmac::OidcLogin(state), "oidc:state   0123456789abcdef"),
        (MountHmac::UserpassPassword, "userpass\0"),
    ] {
        let unlabelled = txn.hmac(HmacPurpose::WRAPPING_JWT, &[message.as_bytes(), b"x"]);
        let confined = MountTxn::new(txn, NamespaceId::ROOT, id);
        assert_eq!(confined.hmac(purpose, &[b"x"]), unlabelled, "{purpose:?}");
    }
}

#[test]
#[should_panic = "the kind system must be confined"]
fn engine_with_a_privileged_handler_cannot_be_registered() {
    static READ: &[Method] = &[SysMethod::read(|_, _| Ok(Reply::none()))];
    static ROUTES: &[Route] = &[Route::new("a", "", &[], READ)];
    static KIND: Kind = Kind::new("system", Class::Secret, "", &[ROUTES]);
    drop(Kinds::new(vec![&KIND]));
}
