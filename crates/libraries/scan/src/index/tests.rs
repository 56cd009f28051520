//! Tests of what an index recognises and reveals.

use super::*;
use std::ops::Range;

const VALUE: &str = "Zk3vQ9x/TLm2+wRt8yPqH7nB4c";

fn owned(path: &str) -> Owned {
    Owned {
        path: path.to_owned(),
        key: "password".to_owned(),
        owner: Some("team-a".to_owned()),
        rotate: format!("holdfast kv patch {path} password=-"),
    }
}

fn index(values: &[(&str, &str)]) -> (String, Index) {
    let mut builder = Builder::default();
    for (value, path) in values {
        builder.add(value, &owned(path));
    }
    let text = builder.finish().unwrap();
    let index = Index::parse(&text).unwrap();
    (text, index)
}

fn search(index: &Index, text: &str) -> Vec<(Range<usize>, Vec<Owned>)> {
    let mut found = Vec::new();
    index.search(text.as_bytes(), &mut |range, owned| found.push((range, owned)));
    found
}

#[test]
fn value_is_recognised_with_its_names() {
    let (_, index) = index(&[
        (VALUE, "secret/b"),
        (VALUE, "secret/a"),
        ("h7Gw2pXc9LkVn4sTzBq6Rd3J", "secret/c"),
    ]);
    let found = search(&index, &format!("x{VALUE}y"));
    assert_eq!(found, [(1..1 + VALUE.len(), vec![owned("secret/a"), owned("secret/b")])]);
    let other = VALUE.replace("yPq", "yPr");
    assert_eq!(search(&index, &other), []);
}

#[test]
fn encoded_and_split_values_are_recognised() {
    let (_, index) = index(&[(VALUE, "secret/a")]);
    for before in ["", "a", "ab", "abc"] {
        let encoded = STANDARD.encode(format!("{before}{VALUE} and more"));
        assert_eq!(search(&index, &encoded).len(), 1, "{encoded}");
        let (one, two) = encoded.split_at(14);
        assert_eq!(search(&index, &format!("{one}\r\n{two}")).len(), 1);
    }
    let url = VALUE.replace('/', "%2F").replace('+', "%2B");
    assert_eq!(search(&index, &url).len(), 1);
}

#[test]
fn value_that_is_the_encoding_of_another_names_both() {
    let encoded = STANDARD.encode(&VALUE[..24]);
    let (_, index) = index(&[(&VALUE[..24], "secret/a"), (&encoded, "secret/b")]);
    let found = search(&index, &encoded);
    assert_eq!(found[0].1, vec![owned("secret/a"), owned("secret/b")]);
}

#[test]
fn long_values_are_recognised_by_a_part() {
    let key = "MHcCAQEEIIrYSSNQFaA2Hwf1duRSxKtLYX5CB04fSeQ6tF1aY1PuoAoGCCqGSM49";
    let pem = format!("-----BEGIN EC PRIVATE KEY-----\n{key}\n-----END EC PRIVATE KEY-----\n");
    let (_, index) = index(&[(&pem, "secret/a")]);
    assert_eq!(search(&index, &pem.replace('\n', "\\n")).len(), 1);
}

#[test]
fn guessable_and_public_values_are_refused() {
    let mut builder = Builder::default();
    let certificate =
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----", VALUE.repeat(3));
    let refused = [
        "hunter2",
        "Summer2024!Summer2024",
        "postgres.internal.example.com",
        "true",
        // Together with the middle, which the filter reveals, the rest could be guessed.
        "Zk3vQ9xTLm2wRt8yPq",
        &certificate,
    ];
    for value in refused {
        builder.add(value, &owned("secret/a"));
    }
    assert!(builder.is_empty() && builder.refused() == refused.len());
}

#[test]
fn file_reveals_no_names_and_is_different_each_time() {
    let (one, _) = index(&[(VALUE, "secret/customer-database")]);
    let (two, _) = index(&[(VALUE, "secret/customer-database")]);
    for name in ["customer", "team-a", "password", VALUE] {
        assert!(!one.contains(name) && !one.contains(&STANDARD.encode(name)[..6]), "{name}");
    }
    let tags =
        |text: &str| serde_json::from_str::<Stored>(text).unwrap().entries.into_keys().collect();
    let (one, two): (BTreeSet<String>, BTreeSet<String>) = (tags(&one), tags(&two));
    assert!(one.is_disjoint(&two));
}

#[test]
fn damaged_and_newer_indexes_are_refused() {
    let (text, _) = index(&[(VALUE, "secret/a")]);
    let newer = text.replace("\"version\":1", "\"version\":2");
    assert!(matches!(Index::parse(&newer), Err(IndexError::Version(2))));
    assert!(matches!(Index::parse(&text[1..]), Err(IndexError::Malformed)));
    assert!(matches!(Index::parse("{\"version\":1}"), Err(IndexError::Malformed)));
}
