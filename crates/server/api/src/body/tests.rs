//! Tests of the limits on bodies.

use super::*;
use http::HeaderValue;
use std::convert::Infallible;

fn limits() -> Limits {
    Limits {
        body_bytes: 100_000,
        tiny_body_bytes: 0,
        small_body_bytes: 100,
        small_bodies: 1,
        body_bytes_total: 4 * UNIT_BYTES,
        body_silence: Duration::from_millis(50),
        ..Limits::default()
    }
}

async fn read_as(
    class: BodyClass,
    body: impl Into<Body>,
    budget: &BodyBudget,
) -> Result<Whole, Refusal> {
    let source = Source::of([127, 0, 0, 1].into());
    let deadline = Instant::now() + Duration::from_secs(5);
    budget.read(body.into(), class, source, deadline).await
}

async fn read(body: impl Into<Body>, budget: &BodyBudget) -> Result<Whole, Refusal> {
    read_as(BodyClass::WithToken, body, budget).await
}

/// Chunked, so that no length is declared.
fn chunked(chunks: usize, length: usize) -> Body {
    let chunk = Ok::<_, Infallible>(Bytes::from(vec![b'x'; length]));
    Body::from_stream(futures::stream::iter(std::iter::repeat_n(chunk, chunks)))
}

fn silent() -> Body {
    Body::from_stream(futures::stream::pending::<Result<Bytes, Infallible>>())
}

fn object(text: &str, kind: &'static str) -> Result<Map<String, Json>, Refusal> {
    let mut headers = HeaderMap::new();
    headers.insert(http::header::CONTENT_TYPE, HeaderValue::from_static(kind));
    let whole = Whole { bytes: Bytes::from(text.to_owned()), memory: Arc::default() };
    whole.object(&headers)
}

#[tokio::test]
async fn body_over_its_limit_is_refused() {
    let budget =
        BodyBudget::new(&Limits { body_bytes: 200, body_bytes_without_token: 150, ..limits() });
    for (class, length_max) in
        [(BodyClass::WithToken, 200), (BodyClass::WithoutToken, 150), (BodyClass::Reserved, 100)]
    {
        let whole = read_as(class, "x".repeat(length_max), &budget).await;
        assert_eq!(whole.ok().unwrap().bytes.len(), length_max);
        for body in ["x".repeat(length_max + 1).into(), chunked(2, length_max)] {
            let refused = read_as(class, body, &budget).await;
            assert!(matches!(refused, Err(Refusal::TooLarge(_))), "{class:?}");
        }
    }
}

#[tokio::test]
async fn silent_body_is_refused() {
    let budget = BodyBudget::new(&limits());
    let Err(Refusal::Invalid(text)) = read(silent(), &budget).await else { panic!("refused") };
    assert!(text.contains("in time"), "{text}");
}

#[test]
fn slow_body_runs_out_of_time() {
    let limits = Limits { body_silence: Duration::from_secs(10), body_rate_min: 100, ..limits() };
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    let mut pace = Pace::new(&limits, start);
    pace.received(1, at(9));
    assert!(pace.due < at(11));
    let mut pace = Pace::new(&limits, start);
    pace.received(900, at(9));
    assert_eq!(pace.due, at(19));
    pace.received(1_000_000, at(18));
    assert_eq!(pace.due, at(28));
}

#[tokio::test]
async fn large_bodies_leave_room_for_small_ones() {
    let budget = BodyBudget::new(&limits());
    let large = read(chunked(2, UNIT_BYTES), &budget).await.ok().unwrap();
    // This source has its half.
    assert!(matches!(read(chunked(2, 100), &budget).await, Err(Refusal::Unavailable(_))));
    let other = Source::of([127, 0, 0, 2].into());
    let deadline = Instant::now() + Duration::from_secs(5);
    let body = chunked(2, UNIT_BYTES);
    let others = budget.read(body, BodyClass::WithToken, other, deadline);
    assert!(others.await.is_ok());
    let small = read("x", &budget).await.ok().unwrap();
    // The only slot is in use until its request is answered.
    assert!(matches!(read("x", &budget).await, Err(Refusal::Unavailable(_))));
    assert!(read("", &budget).await.is_ok());
    drop((large, small));
    assert!(read("x", &budget).await.is_ok());
    assert!(read(chunked(2, UNIT_BYTES), &budget).await.is_ok());
}

#[tokio::test]
async fn tiny_body_frees_its_slot_when_it_has_arrived() {
    let budget = BodyBudget::new(&Limits { tiny_body_bytes: 1, ..limits() });
    let tiny = read("x", &budget).await.ok().unwrap();
    let small = read("xx", &budget).await.ok().unwrap();
    assert_eq!((tiny.memory.weight(), small.memory.weight()), (1, 4));
}

#[tokio::test]
async fn slow_small_body_gives_way_to_a_new_one() {
    let budget = BodyBudget::new(&Limits { body_silence: Duration::from_secs(60), ..limits() });
    let slow = read(silent(), &budget);
    let others = async {
        tokio::task::yield_now().await;
        read("x", &budget).await.is_ok()
    };
    let (slow, others) = tokio::join!(slow, others);
    assert!(matches!(slow, Err(Refusal::Unavailable(_))) && others);
}

#[test]
fn forms_are_read_only_if_declared() {
    let json = object(r#"{"a": 1e400}"#, "application/x-www-form-urlencoded").ok().unwrap();
    assert_eq!(json["a"].to_string(), "1e+400");
    let form = object("a=1&b=x%20y", "application/x-www-form-urlencoded").ok().unwrap();
    assert_eq!((form["a"].as_str(), form["b"].as_str()), (Some("1"), Some("x y")));
    for empty in ["", "  ", " null\n"] {
        assert!(object(empty, "application/json").ok().unwrap().is_empty());
    }
    assert!(object("a=1", "application/json").is_err());
    for broken in [
        "canary",
        "\"canary\"",
        "\u{feff}{\"a\": \"b=c\"}",
        "a=1&canary",
        "%24serde_json::private::RawValue=1",
    ] {
        assert!(object(broken, "application/x-www-form-urlencoded").is_err());
    }
}

#[test]
fn errors_never_quote_the_body() {
    for bad in [
        r#"{"a": canary}"#,
        r#"["canary"]"#,
        r#"{"a": "canary"} x"#,
        r#"{"canary": 1, "canary": 2}"#,
        "{\"a\": \"canary\n\"}",
    ] {
        let Err(refusal) = object(bad, "") else { panic!("{bad}") };
        let text = refusal.to_string();
        assert!(text.starts_with("the body") && !text.contains("canary"), "{text}");
    }
}

#[test]
fn ocsp_request_is_recognized_without_its_content_type() {
    let is_request = |path: &str, bytes: &'static [u8]| {
        let (bytes, memory) = (Bytes::from_static(bytes), Arc::default());
        Whole { bytes, memory }.ocsp_request(path).is_some()
    };
    let der = &[0x30, 3, 6, 1, 0x2b];
    assert!(is_request("pki/ocsp", der) && !is_request("kv/a", der));
    assert!(!is_request("kv/ocsp", b"0=a") && !is_request("kv/ocsp", b"{}"));
}
