//! Exact texts of answers.

use super::*;
use holdfast_contract::LeaseReply;

fn answer(result: Result<Reply, Refusal>) -> Answer {
    Answer {
        result,
        request_id: "id-1".to_owned(),
        mount_type: "kv".to_owned(),
        index: Some(42),
        age_ms: None,
        is_local: false,
        rate: None,
    }
}

fn rendered(result: Result<Reply, Refusal>) -> (u16, String) {
    let response = response(answer(result));
    let status = response.status().as_u16();
    (status, String::from_utf8(response.into_body().to_vec()).unwrap())
}

#[test]
fn refusals_by_quota_have_rate_limit_headers() {
    let refusal = Refusal::RateLimited("t".to_owned());
    let rate = holdfast_request::RateState { limit: 5, remaining: 0, reset_s: 30 };
    let response = response(Answer { rate: Some(rate), ..answer(Err(refusal)) });
    let header = |name: &str| response.headers()[name].to_str().unwrap().to_owned();
    assert_eq!(response.status(), 429);
    assert_eq!((header("x-ratelimit-limit"), header("retry-after")), ("5".into(), "30".into()));
}

#[test]
fn envelope_always_has_all_keys() {
    let (status, text) = rendered(Ok(Reply::json(json!({ "k": "v" }))));
    assert_eq!(status, 200);
    assert_eq!(
        text,
        r#"{"request_id":"id-1","lease_id":"","renewable":false,"lease_duration":0,"data":{"k":"v"},"wrap_info":null,"warnings":null,"auth":null,"mount_type":"kv"}"#
    );
}

#[test]
fn leases_warnings_and_numbers_are_kept() {
    let number: Json = serde_json::from_str("123456789012345678901234567890.10").unwrap();
    let mut reply = Reply::json(json!({ "n": number })).warn("careful");
    reply.lease = Some(LeaseReply { lease_id: "l".to_owned(), duration_s: 60, renewable: true });
    let (_, text) = rendered(Ok(reply));
    assert!(text.contains(r#""lease_id":"l","renewable":true,"lease_duration":60"#), "{text}");
    assert!(text.contains(r#""n":123456789012345678901234567890.10"#), "{text}");
    assert!(text.contains(r#""warnings":["careful"]"#), "{text}");
}

#[test]
fn empty_answer_is_204_unless_it_has_a_warning() {
    let (status, text) = rendered(Ok(Reply::none()));
    assert_eq!((status, text.as_str()), (204, ""));
    let (status, text) = rendered(Ok(Reply::none().warn("careful")));
    assert_eq!(status, 200);
    assert!(text.contains(r#""data":null"#), "{text}");
}

#[test]
fn doubled_data_never_replaces_an_envelope_key() {
    let (_, text) = rendered(Ok(Reply::doubled(json!({ "secret/": { "a": 1 }, "data": 2 }))));
    let parsed: Map<String, Json> = serde_json::from_str(&text).unwrap();
    assert_eq!(parsed["secret/"], parsed["data"]["secret/"]);
    assert_eq!(text.matches("\"data\":").count(), 2, "{text}");
}

#[test]
fn bare_and_text_answers_have_no_envelope() {
    let mut reply = Reply::bare(json!({ "sealed": true }));
    reply.status = Some(503);
    assert_eq!(rendered(Ok(reply)), (503, r#"{"sealed":true}"#.to_owned()));
    for reply in [Reply::text("text/x", "a 1\n"), Reply::binary("text/x", "YSAxCg==")] {
        let response = response(answer(Ok(reply)));
        assert_eq!(response.headers()[CONTENT_TYPE], "text/x");
        assert_eq!(response.body().as_ref(), b"a 1\n");
    }
}

#[test]
fn token_answer_has_all_members() {
    let auth = AuthReply {
        client_token: "hvs.x".to_owned(),
        accessor: "acc".to_owned(),
        policies: vec!["default".to_owned()],
        token_policies: vec!["default".to_owned()],
        metadata: Some(vec![("k".to_owned(), "v".to_owned())]),
        lease_duration_s: 3600,
        renewable: true,
        ..AuthReply::default()
    };
    let (_, text) = rendered(Ok(Reply { auth: Some(Box::new(auth)), ..Reply::default() }));
    assert!(
        text.contains(r#""auth":{"client_token":"hvs.x","accessor":"acc","policies":["default"],"token_policies":["default"],"identity_policies":null,"metadata":{"k":"v"},"lease_duration":3600,"renewable":true,"entity_id":"","token_type":"service","orphan":false,"mfa_requirement":null,"num_uses":0}"#),
        "{text}"
    );
}

#[test]
fn login_that_waits_for_mfa_describes_no_token() {
    let auth = AuthReply {
        entity_id: "ann".to_owned(),
        mfa: Some(MfaRequirement { request_id: "r".to_owned(), constraints: Vec::new() }),
        ..AuthReply::default()
    };
    let (_, text) = rendered(Ok(Reply { auth: Some(Box::new(auth)), ..Reply::default() }));
    assert!(text.contains(r#""policies":[],"#), "{text}");
    assert!(text.contains(r#""entity_id":"","token_type":"default""#));
}

#[test]
fn envelope_with_a_status_of_its_own_has_no_mount_type() {
    for (status, mount_type) in [(200, "kv"), (202, ""), (400, "")] {
        let (_, text) = rendered(Ok(Reply {
            status: Some(status),
            ..Reply::json(json!({ "batch_results": [] }))
        }));
        assert!(text.contains(&format!(r#""mount_type":"{mount_type}""#)));
    }
}

#[test]
fn refusals_have_the_expected_bodies() {
    assert_eq!(
        rendered(Err(Refusal::Denied)),
        (403, r#"{"errors":["permission denied"]}"#.to_owned())
    );
    let invalid =
        r#"{"errors":["2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n"]}"#;
    assert_eq!(rendered(Err(Refusal::InvalidToken)), (403, invalid.to_owned()));
    assert_eq!(rendered(Err(Refusal::NotFound)), (404, r#"{"errors":[]}"#.to_owned()));
    assert_eq!(
        rendered(Err(Refusal::Internal("canary"))),
        (500, r#"{"errors":["internal error"]}"#.to_owned())
    );
    let mut gone = Map::new();
    gone.insert("data".to_owned(), Json::Null);
    let (status, text) = rendered(Err(Refusal::Gone(gone)));
    assert_eq!(status, 404);
    assert!(
        text.contains(r#""data":{"data":null}"#) && text.contains(r#""request_id":"id-1""#),
        "{text}"
    );
}

#[test]
fn answers_have_the_expected_headers() {
    let ok = response(answer(Ok(Reply::json(json!({})))));
    assert_eq!(ok.headers()[CACHE_CONTROL], "no-store");
    assert_eq!(ok.headers()[X_CONTENT_TYPE_OPTIONS], "nosniff");
    assert_eq!(ok.headers()[CONTENT_SECURITY_POLICY], CONTENT_POLICY);
    assert_eq!(ok.headers()["x-vault-index"], index::encode(42).as_str());
    let sealed = response(answer(Err(Refusal::Sealed)));
    assert_eq!(sealed.headers()[RETRY_AFTER], "1");
    assert!(!sealed.headers().contains_key("x-vault-index"));
    assert!(!response(answer(Err(Refusal::Denied))).headers().contains_key(RETRY_AFTER));
}

#[test]
fn local_reads_are_marked_also_if_they_find_nothing() {
    for is_local in [false, true] {
        for result in [Ok(Reply::none()), Err(Refusal::NotFound)] {
            let response = response(Answer { is_local, ..answer(result) });
            let mark = response.headers().get("x-holdfast-read");
            assert_eq!(mark.is_some_and(|mark| mark == "local"), is_local);
        }
    }
}
