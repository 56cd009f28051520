//! Tests of TOTP on two nodes.

use holdfast_contract::Refusal;
use holdfast_fixture::{TestCluster, expect_ok, expect_refusal};
use serde_json::json;

#[tokio::test]
async fn code_is_accepted_only_once_in_the_cluster() {
    let cluster = TestCluster::open().await;
    let root = &cluster.root;
    cluster.enable_engine("totp").await;
    let request = json!({ "generate": true, "issuer": "Acme", "account_name": "a@example.com" });
    let made = cluster.post_data("totp/keys/a", request).await;
    let url = made["url"].as_str().unwrap();
    assert!(url.starts_with("otpauth://totp/Acme:a@example.com?"), "{url}");

    // A key that is imported from the URL generates the same code.
    cluster.post("totp/keys/b", json!({ "url": url })).await;
    let code = cluster.other.data(root, "totp/code/b").await["code"].clone();
    assert_eq!(code.as_str().unwrap().len(), 6);
    let body = json!({ "code": code });
    let valid = cluster.post("totp/code/a", body.clone()).await;
    assert_eq!(valid.data.unwrap()["valid"], json!(true));
    let again = expect_refusal(cluster.other.write(root, "totp/code/a", body).await);
    assert!(matches!(again, Refusal::Invalid(_)), "{again}");
    let wrong = cluster.other.post(root, "totp/code/a", json!({ "code": "000" })).await;
    assert_eq!(wrong.data.unwrap()["valid"], json!(false));
    let mut limited = false;
    // The guesses may begin in one time period and end in the next.
    for _ in 0..10 {
        let guess = cluster.other.write(root, "totp/code/a", json!({ "code": "000" })).await;
        limited |= matches!(guess, Err(Refusal::RateLimited(_)));
    }
    assert!(limited, "codes can be guessed");
    let key = expect_ok(cluster.read("totp/keys/a").await);
    assert_eq!(key.data.unwrap().get("key"), None);
}

/// The results are those of Vault 2.0.1.
#[tokio::test]
async fn totp_key_may_have_leftover_bits_and_its_url_takes_precedence() {
    let cluster = TestCluster::with_engines(&["totp"]).await;
    let url = "otpauth://totp/Shop:me?secret=KRUGKIDROVUWG2ZAMJZH&digits=8";
    cluster.post("totp/keys/a", json!({ "url": url, "key": "", "digits": 6 })).await;
    cluster
        .post("totp/keys/b", json!({ "key": "krug kidr ovuw g2za mjza====", "digits": 8 }))
        .await;
    cluster.set_time_ms(60_000).await;
    assert_eq!(cluster.data("totp/keys/a").await["digits"], 8);
    let code = cluster.data("totp/code/a").await;
    assert_eq!(cluster.post_data("totp/code/b", code.into()).await["valid"], true);
}
