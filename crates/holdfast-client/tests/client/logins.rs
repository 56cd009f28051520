//! The shared token source.

use crate::mock::{MockNode, node, ok, refusal};
use futures::future::try_join_all;
use holdfast_client::{AppRole, Credential, ErrorKind, HttpProxy, RenewalEnd, Token};
use serde_json::json;
use std::sync::Arc;

/// Accepts the secret ID `good` and its newest token. It denies every path that contains one of `denied`.
async fn issuer(invalid: &'static str, denied: &'static [&str]) -> Arc<MockNode> {
    let mut serial = 0;
    node(move |request| {
        let is_valid = request.contains(&format!("token: t{serial}\r"));
        serial += u32::from(request.contains("good") || request.contains("revoke"));
        match request {
            _ if request.contains("good") => {
                ok(json!({ "auth": { "client_token": format!("t{serial}") } }))
            }
            _ if request.contains("login") => refusal(400, "invalid secret id"),
            _ if !is_valid => refusal(403, invalid),
            _ if denied.iter().any(|part| request.contains(part)) => {
                refusal(403, "permission denied")
            }
            _ => ok(json!({ "data": {} })),
        }
    })
    .await
}

#[tokio::test]
async fn many_refused_requests_cause_one_login() {
    for invalid in ["invalid token", "permission denied"] {
        let server = issuer(invalid, &["hidden"]).await;
        let client =
            server.builder().build().unwrap().login(AppRole::new("r", "good")).await.unwrap();
        assert_eq!(client.read("hidden").await.err().unwrap().kind(), ErrorKind::PermissionDenied);
        client.token_auth().revoke_self().await.unwrap();
        let clones = vec![client.clone(); 30];
        try_join_all(clones.iter().map(|clone| clone.write("a", json!({})))).await.unwrap();
        client.logout().await.unwrap();
        assert!(clones[0].read("a").await.is_err());
        assert_eq!(server.count("login"), 2, "{invalid}");
    }
}

#[tokio::test]
async fn token_that_cannot_look_itself_up_is_not_replaced_for_each_denial() {
    let server = issuer("invalid token", &["hidden", "lookup-self"]).await;
    let client = server.builder().build().unwrap().login(AppRole::new("r", "good")).await.unwrap();
    for _ in 0..5 {
        assert!(client.read("hidden").await.is_err());
    }
    assert_eq!(server.count("login"), 2);
}

#[tokio::test]
async fn failed_login_is_reported_and_reads_its_file_again() {
    let (server, file) =
        (issuer("invalid token", &[]).await, tempfile::NamedTempFile::new().unwrap());
    let bare = server.builder().build().unwrap();
    assert_eq!(
        bare.login(AppRole::new("r", "bad")).await.err().unwrap().kind(),
        ErrorKind::LoginFailed
    );
    std::fs::write(&file, "good\n").unwrap();
    let client = bare.login(AppRole::new("r", Credential::file(file.path()))).await.unwrap();
    std::fs::write(&file, "bad").unwrap();
    client.token_auth().revoke_self().await.unwrap();
    let error = client.read("a").await.err().unwrap();
    assert!(
        error.kind() == ErrorKind::InvalidToken && error.to_string().contains("invalid secret id"),
        "{error}"
    );
    assert!(
        client.read("a").await.is_err_and(|error| error.to_string().contains("avoid a lockout"))
    );
    assert_eq!(server.count("\"bad\""), 2, "one for each client");
    std::fs::write(&file, "good").unwrap();
    client.read("a").await.unwrap();
}

#[tokio::test]
async fn token_that_is_not_renewable_ends_by_its_ttl() {
    let server = node(|request| match request.contains("renew") {
        true => refusal(400, "batch tokens cannot be renewed"),
        false => ok(json!({ "data": { "ttl": 1 } })),
    })
    .await;
    let client = server.builder().token(Token::new("t")).build().unwrap();
    assert!(matches!(client.keep_token().end_reason().await, RenewalEnd::Expiring));
}

#[tokio::test]
async fn proxy_gets_its_own_password_and_no_token_of_a_tunnel() {
    let (proxy, server) = (node(|_| refusal(403, "no")).await, node(|_| ok(json!({}))).await);
    let via = HttpProxy::new(&proxy.address.replace("//", "//u:canary@")).unwrap();
    for scheme in ["http", "https"] {
        let builder =
            holdfast_client::Client::builder().addr(server.address.replace("http", scheme));
        let client = builder.token(Token::new("t")).proxy(via.clone()).attempts(1).build().unwrap();
        assert!(!format!("{:?}", client.read("a").await.err().unwrap()).contains("canary"));
    }
    let counts = ["proxy-authorization: basic", "get http://", "connect 127", "x-vault-token"]
        .map(|part| proxy.count(part));
    assert_eq!((counts, server.count("")), ([2, 1, 1, 1], 0));
}

/// Gives this many tokens that last a second, and accounts that last an hour.
async fn brief_issuer(logins: u32) -> Arc<MockNode> {
    let mut serial = 0;
    node(move |request| {
        serial += u32::from(request.contains("login"));
        let data = json!({ "username": "u", "password": "p" });
        let auth = json!({ "client_token": format!("t{serial}"), "lease_duration": 1 });
        match request.contains("login") {
            true if serial > logins => String::new(),
            true => ok(json!({ "auth": auth })),
            false => ok(json!({ "lease_id": "l", "lease_duration": 3600, "data": data })),
        }
    })
    .await
}

#[tokio::test]
async fn account_ends_with_its_token_and_logout_revokes_every_token() {
    let server = brief_issuer(2).await;
    let client = server.builder().build().unwrap().login(AppRole::new("r", "s")).await.unwrap();
    let secret = client.kv1("kv").live::<serde_json::Value>("a").await.unwrap();
    let mut account = client.database("db").live("a").await.unwrap();
    while account.next().await.unwrap().is_ok() || server.count("login") < 2 {}
    assert!(!format!("{client:?} {:?}", client.current_token()).contains("t2"));
    assert!(secret.current().is_ok());
    client.logout().await.unwrap();
    assert_eq!(server.count("revoke-self"), 2);
    assert_eq!(secret.current().unwrap_err().kind(), ErrorKind::InvalidToken);
}
