//! Synthetic snapshots, for the layouts and the damage that real Vault does not write.

use super::archive::ENTRY_BYTES_MAX;
use super::fuzz::{RECORDS, open, pack, pair, record, results, samples, snapshot, state};
use std::io::Write as _;

/// The results for the sample and more messages.
fn with(more: &[u8]) -> Vec<String> {
    let state = [state(RECORDS).as_slice(), more].concat();
    results(&open(&pack(&state, &state)).unwrap()).unwrap()
}

fn position(lines: &[String], start: &str) -> usize {
    let found = lines.iter().position(|line| line.starts_with(start));
    found.unwrap_or_else(|| panic!("{start} in {lines:#?}"))
}

fn error(file: &[u8]) -> String {
    open(file).err().unwrap().to_string()
}

#[test]
fn namespaces_of_openbao_move_in_order_and_the_rest_is_named() {
    let lines = with(&[]);
    let order = [
        r#"item [] sys/ namespaces/team {"custom_metadata":{"a":"b"}}"#,
        r#"item [team/] sys/ app {"text":"path \"a\" {}","expires_ms":4102444800000,"cas_required":true}"#,
        r#"item [team/] sys/ kv/ {"type":"generic","accessor":"generic_1""#,
        r#"item [team/] sys/ sys/ {"type":"system""#,
        "item [team/] kv/ ",
        r#"item [] sys/ quotas/rate-limit/a {"path":"team/kv/","rate":1.5,"interval":1}"#,
    ];
    assert!(order.map(|start| position(&lines, start)).is_sorted());
    for start in ["omit team/locked/: ", "omit team/nomad/: ", "omit team/sys/workflows/*: "] {
        position(&lines, start);
    }
    assert_eq!(lines.iter().filter(|line| line.starts_with("omit")).count(), 3, "{lines:#?}");
    assert!(!lines.concat().contains("canary"));
}

#[test]
fn compressed_values_are_read_and_wrapped_ones_are_named() {
    let mut snappy = snap::write::FrameEncoder::new(b"S".to_vec());
    snappy.write_all(br#"{"Raw":"a"}"#).unwrap();
    snappy.flush().unwrap();
    let more = [
        record("sys/policy/snappy", snappy.get_ref()),
        record("sys/policy/cut", b"G\x1f\x8b\x08"),
        pair("sys/policy/wrapped", b"\x0a\x03abcs".to_vec()),
    ];
    let lines = with(&more.concat());
    position(&lines, r#"item [] sys/ snappy {"text":"a""#);
    position(&lines, "omit sys/policies/acl/cut: it cannot be decompressed");
    position(&lines, "omit sys/policies/acl/wrapped: it is seal-wrapped");
}

#[test]
fn changed_and_oversized_states_are_refused() {
    let original = state(RECORDS);
    let mut oversized = Vec::new();
    prost::encoding::encode_varint(ENTRY_BYTES_MAX + 1, &mut oversized);
    for (more, text) in [
        (record("sys/policy/old", b"{}"), "changed after Vault sealed"),
        (record("sys/config/cors", b"{}"), "a key twice"),
        (oversized, "exceeds"),
        (vec![5, 0], "incomplete"),
    ] {
        let found = error(&pack(&[original.as_slice(), &more].concat(), &original));
        assert!(found.contains(text), "{found}");
    }
    for sample in samples() {
        snapshot(&sample);
    }
}
