//! Retries, redirects and errors.

use crate::mock::{answer, scripted};
use holdfast_client::{CallError, Client, Consistency, Request, Token};
use serde_json::json;
use std::time::Duration;

fn closed_address() -> String {
    format!("http://{}", holdfast_ports::free_address())
}

fn client(addresses: &[&str]) -> Client {
    Client::builder()
        .addrs(addresses.iter().copied())
        .token(Token::new("canary-token\n"))
        .timeout(Duration::from_secs(10))
        .build()
        .unwrap()
}

#[tokio::test]
async fn unreachable_address_is_skipped() {
    let up = scripted(vec![answer("200 OK", "", r#"{"data":{"keys":["a","b/"]}}"#)]).await;
    let client = client(&[&closed_address(), &up.address]);
    assert_eq!(client.list("secret/x y").await.unwrap(), ["a", "b/"]);
    let asked = up.asked.lock().unwrap();
    assert!(asked[0].starts_with("get /v1/secret/x%20y?list=true http/1.1"), "{}", asked[0]);
    assert!(asked[0].contains("x-vault-token: canary-token\r\n"), "{}", asked[0]);
}

#[tokio::test]
async fn error_names_all_unreachable_addresses() {
    let (one, two) = (closed_address(), closed_address());
    let Err(error) = client(&[&one, &two]).read("a").await else { panic!("no server listens") };
    let text = format!("{error} {error:?}");
    assert!(text.contains(&one) && text.contains(&two), "{text}");
    assert!(!text.contains("canary"), "{text}");
}

#[tokio::test]
async fn write_is_repeated_only_if_nothing_was_done() {
    let refused = r#"{"errors":["no leader is known"]}"#;
    let busy = scripted(vec![
        answer("503 Service Unavailable", "retry-after: 0\r\n", refused),
        answer("204 No Content", "", ""),
    ])
    .await;
    client(&[&busy.address]).write("a", json!({"k": "v"})).await.unwrap();
    assert_eq!(busy.asked.lock().unwrap().len(), 2);

    let unknown = scripted(vec![answer("503 Service Unavailable", "", refused)]).await;
    let Err(CallError::Refused(refusal)) = client(&[&unknown.address]).write("a", json!({})).await
    else {
        panic!("a refusal")
    };
    assert_eq!(
        (refusal.status, refusal.errors.as_slice()),
        (503, ["no leader is known".to_owned()].as_slice())
    );

    let cut = scripted(vec![String::new()]).await;
    let lost = client(&[&cut.address]).write("a", json!({})).await;
    assert!(matches!(lost, Err(CallError::NoAnswer { .. })));
    assert_eq!(cut.asked.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn sealed_node_is_skipped_and_not_repeated() {
    let sealed = || {
        answer("503 Service Unavailable", "retry-after: 1\r\n", r#"{"errors":["Vault is sealed"]}"#)
    };
    let closed = scripted(vec![sealed()]).await;
    let open = scripted(vec![answer("204 No Content", "", "")]).await;
    client(&[&closed.address, &open.address]).write("a", json!({})).await.unwrap();
    let alone = scripted(vec![sealed()]).await;
    let refused = client(&[&alone.address]).read("a").await;
    assert!(matches!(refused, Err(CallError::Refused(refusal)) if refusal.status == 503));
    assert_eq!(alone.asked.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn unreachable_nodes_do_not_hide_an_answer() {
    let refused = r#"{"errors":["no leader is known"]}"#;
    let busy = answer("503 Service Unavailable", "retry-after: 0\r\n", refused);
    let left = scripted(vec![busy]).await;
    let cut = scripted(vec![String::new()]).await;
    let (one, two) = (closed_address(), closed_address());
    let refused = client(&[&one, &left.address, &two]).read("a").await;
    assert!(matches!(refused, Err(CallError::Refused(refusal)) if refusal.status == 503));

    // A node received this one, so it may have been carried out.
    let lost = client(&[&one, &cut.address, &two]).read("a").await;
    assert!(matches!(lost, Err(CallError::NoAnswer { address, .. }) if address == cut.address));
}

#[tokio::test]
async fn alert_of_a_tls_server_means_nothing_was_done() {
    let alert = "\u{15}\u{3}\u{3}\0\u{2}\u{2}F";
    let server = scripted(vec![alert.to_owned(); 3]).await;
    let refused = client(&[&server.address]).write("a", json!({})).await;
    assert!(matches!(refused, Err(CallError::Unreachable { .. })));
}

#[tokio::test]
async fn read_is_repeated_after_lost_answer_or_412() {
    let flaky = scripted(vec![
        String::new(),
        answer("412 Precondition Failed", "", r#"{"errors":["behind"]}"#),
        answer("200 OK", "x-vault-index: abc\r\n", r#"{"data":{"n":1}}"#),
    ])
    .await;
    let request = Request::get("a").consistency(Consistency::Stale);
    let response = client(&[&flaky.address]).call(request).await.unwrap();
    assert_eq!(response.index.as_deref(), Some("abc"));
    assert_eq!(response.data().unwrap()["n"], 1);
    assert!(flaky.asked.lock().unwrap()[2].contains("x-holdfast-consistency: stale\r\n"));
}

#[tokio::test]
async fn large_number_is_kept_with_arbitrary_precision_and_refused_without() {
    let server = scripted(vec![answer("200 OK", "", r#"{"data":{"n":1e400}}"#)]).await;
    let result = client(&[&server.address]).call(Request::get("a")).await;
    // A build of the workspace has the feature; one of this crate alone does not.
    if "1e400".parse::<serde_json::Number>().is_ok() {
        assert_eq!(result.unwrap().data().unwrap()["n"].to_string(), "1e+400");
    } else {
        assert!(result.is_err_and(|error| error.to_string().contains("`arbitrary_precision`")));
    }
}

#[tokio::test]
async fn redirect_keeps_token_and_body() {
    let leader = scripted(vec![answer("200 OK", "", r#"{"data":{"ok":true}}"#)]).await;
    let to = format!("location: {}/v1/a\r\n", leader.address);
    let standby = scripted(vec![answer("307 Temporary Redirect", &to, "")]).await;
    client(&[&standby.address]).write("a", json!({"k": "v"})).await.unwrap();
    let asked = leader.asked.lock().unwrap();
    assert!(
        asked[0].contains("canary-token") && asked[0].ends_with(r#"{"k":"v"}"#),
        "{}",
        asked[0]
    );
}

#[tokio::test]
async fn absent_and_deleted_secrets_differ() {
    let server = scripted(vec![
        answer("404 Not Found", "", r#"{"errors":[]}"#),
        answer(
            "404 Not Found",
            "",
            r#"{"data":{"data":null,"metadata":{"version":3,"created_time":"t","deletion_time":"d","destroyed":false}}}"#,
        ),
    ])
    .await;
    let client = client(&[&server.address]);
    assert!(client.kv2("secret").get("a", None).await.unwrap().is_none());
    let deleted = client.kv2("secret").get("a", Some(3)).await.unwrap().unwrap();
    assert!(deleted.data.is_none());
    assert_eq!(deleted.metadata.version, 3);
}
