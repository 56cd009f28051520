//! Canaries are found in every encoding and across chunk borders, without false positives.

use super::*;
use crate::Ruling;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};

const CANARY: &[u8] = b"hf-canary-\xff\xfe\xfb0123456789";

fn found(text: &[u8], chunk: usize) -> bool {
    let mut canaries = Canaries::new(&[CANARY]).unwrap();
    for piece in text.chunks(chunk) {
        canaries.scan("a file", piece);
    }
    match canaries.verdict().ruling {
        Ruling::Violation => true,
        Ruling::Ok => false,
        Ruling::Inconclusive => panic!("bytes were searched"),
    }
}

#[test]
fn every_encoding_and_alignment_is_found_across_chunks() {
    for before in 0..7 {
        let mut plain = vec![b'.'; before];
        plain.extend_from_slice(CANARY);
        plain.extend_from_slice(b"after");
        for text in [
            plain.clone(),
            hex::encode(&plain).into_bytes(),
            hex::encode_upper(&plain).into_bytes(),
            STANDARD.encode(&plain).into_bytes(),
            URL_SAFE.encode(&plain).into_bytes(),
            format!("{plain:?}").into_bytes(),
            serde_json::to_vec(&plain).unwrap(),
        ] {
            for chunk in [1, 2, 3, 7, 16, 1_000] {
                assert!(found(&text, chunk), "{before} bytes before, chunks of {chunk}");
            }
        }
    }
}

#[test]
fn similar_patterns_are_not_reported() {
    let mut other = CANARY.to_vec();
    other[11] ^= 1;
    let numbers = format!("{other:?}").into_bytes();
    for text in [
        other.clone(),
        hex::encode(&other).into_bytes(),
        STANDARD.encode(&other).into_bytes(),
        numbers,
    ] {
        assert!(!found(&text, 5));
    }
}

#[test]
fn patterns_do_not_match_across_places() {
    let mut canaries = Canaries::new(&[CANARY]).unwrap();
    canaries.scan("one", &CANARY[..9]);
    canaries.scan("two", &CANARY[9..]);
    assert_eq!(canaries.verdict().ruling, Ruling::Ok);
}

#[test]
fn findings_do_not_contain_the_canary() {
    let mut canaries = Canaries::new(&[&b"first-canary"[..], &b"second-canary"[..]]).unwrap();
    canaries.scan("log of node 2", b"xx second-canary yy");
    let verdict = canaries.verdict();
    assert_eq!(verdict.violations.len(), 1);
    assert!(
        verdict.summary.contains("canary 1 (13 bytes) was found as raw bytes in log of node 2")
    );
    assert!(!verdict.summary.contains("second"));
}

#[test]
fn short_patterns_fail_and_empty_searches_are_inconclusive() {
    let error = Canaries::new(&[&b"longenough"[..], &b"short"[..]]).err().unwrap();
    assert!(error.to_string().contains("pattern 1 has 5 bytes"));
    assert!(!error.to_string().contains("short"));
    let none: [&[u8]; 0] = [];
    let mut canaries = Canaries::new(&none).unwrap();
    canaries.scan("a file", b"bytes");
    assert_eq!(canaries.verdict().ruling, Ruling::Inconclusive);
    let unread = Canaries::new(&[CANARY]).unwrap();
    assert_eq!(unread.verdict().ruling, Ruling::Inconclusive);
}
