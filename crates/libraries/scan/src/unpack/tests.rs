//! Tests of packed and encoded files: a secret is found, or what hides it is named.

use super::*;
use crate::allowlist::Allowed;
use crate::scan_stream;
use flate2::Compression;
use flate2::write::{DeflateEncoder, GzEncoder};
use std::io::Write as _;

const SECRET: &str = "one\napi_key = \"Zk3vQ9xTLm2wRt8yPq\"\n";
const ENCRYPTED: u16 = 1;
const STREAMED: u16 = 8;

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn tar(name: &str, content: &[u8]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    builder.append_data(&mut header, name, content).unwrap();
    builder.into_inner().unwrap()
}

/// An archive with one entry, and without the central directory, which is not used.
fn zip(name: &str, content: &[u8], method: u16, flags: u16) -> Vec<u8> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(content).unwrap();
    let packed = match method {
        zip::STORED => content.to_vec(),
        _ => encoder.finish().unwrap(),
    };
    let size = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap();
    let sizes = [crc32fast::hash(content), size(&packed), size(content)].map(u32::to_le_bytes);
    let (before, after) = match flags {
        STREAMED => (vec![0; 12], [&b"PK\x07\x08"[..], sizes.as_flattened()].concat()),
        _ => (sizes.concat(), Vec::new()),
    };
    let start = [20, flags, method, 0, 0].map(u16::to_le_bytes).concat();
    let lengths = [u16::try_from(name.len()).unwrap(), 0].map(u16::to_le_bytes).concat();
    let end = [&b"PK\x05\x06\0\0\0\0\x01\0\x01\0"[..], &[0; 10]].concat();
    let name = name.as_bytes().to_vec();
    [b"PK\x03\x04".to_vec(), start, before, lengths, name, packed, after, end].concat()
}

fn scan_with(report: &Report, bytes: &[u8]) -> (Vec<String>, Vec<String>) {
    scan_stream(&Scanner::new(None), bytes, "f", report).unwrap();
    let found = report.findings().into_iter();
    let found = found.map(|found| format!("{}:{}", found.place.file, found.line));
    (found.collect(), report.skipped())
}

/// The places of the findings, and what was skipped.
fn scan(bytes: &[u8]) -> (Vec<String>, Vec<String>) {
    scan_with(&Report::default(), bytes)
}

fn found_at(place: &str) -> (Vec<String>, Vec<String>) {
    (vec![place.to_owned()], Vec::new())
}

fn utf16(text: &str, encode: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(encode).collect()
}

#[test]
fn utf16_is_read_with_and_without_a_mark() {
    for encode in [u16::to_le_bytes, u16::to_be_bytes] {
        for mark in ["", "\u{feff}"] {
            let bytes = utf16(&format!("{mark}{SECRET}"), encode);
            assert_eq!(scan(&bytes), found_at("f:2"));
        }
        let long = utf16(&format!("{}{SECRET}", "a line of a log\r\n".repeat(200_000)), encode);
        assert_eq!(scan(&long), found_at("f:200002"));
    }
}

#[test]
fn both_encodings_in_one_file_are_read() {
    for narrow in ["odd\n.", "even\n."] {
        let bytes = [narrow.into(), utf16(SECRET, u16::to_le_bytes)].concat();
        assert_eq!(scan(&bytes), found_at("f:3"));
    }
    let bytes = [utf16("\u{feff}the first line\n", u16::to_le_bytes), SECRET.into()].concat();
    assert_eq!(scan(&bytes), found_at("f:3"));
}

#[test]
fn nested_archives_are_read() {
    for method in [zip::STORED, zip::DEFLATED] {
        for flags in [0, STREAMED] {
            let jar = zip("a.properties", &utf16(SECRET, u16::to_le_bytes), method, flags);
            let war = zip("lib/a.jar", &jar, method, flags);
            let packed = gzip(&tar("app.war", &war));
            assert_eq!(scan(&packed), found_at("f!/app.war!/lib/a.jar!/a.properties:2"));
        }
    }
}

#[test]
fn archive_behind_other_content_is_read() {
    let jar = zip("a", SECRET.as_bytes(), zip::DEFLATED, 0);
    // The header is also across the end of the first chunk.
    for length in [10, (64 << 10) - 20, (64 << 10) - 1] {
        assert_eq!(scan(&[vec![b'#'; length], jar.clone()].concat()), found_at("f!/a:2"));
    }
    let appended = [tar("a", b"nothing"), tar("b", &gzip(SECRET.as_bytes()))].concat();
    assert_eq!(scan(&appended), found_at("f!/b:2"));
}

#[test]
fn what_cannot_be_read_is_named() {
    let deep = (0..=DEPTH_MAX).fold(b"text".to_vec(), |inner, _| gzip(&inner));
    let mut unknown = zip("a", b"text", 77, 0);
    unknown.splice(..0, zip("b", b"text", zip::STORED, 0)[..35].to_vec());
    let listed = unknown.len() - 12;
    unknown[listed] = 2;
    for (bytes, why) in [
        (b"\xfd7zXZ\0\0".to_vec(), "f: the format xz"),
        (tar("a.zst", b"\x28\xb5\x2f\xfd"), "f!/a.zst: the format zstd"),
        (zip("a", b"text", zip::DEFLATED, ENCRYPTED), "f!/a: it is encrypted"),
        (zip("a", b"text", 12, 0), "f!/a: zip method 12"),
        (unknown, "f: only 1 of its 2 zip entries"),
        (deep, "f: it is packed more than"),
    ] {
        let (_, skipped) = scan(&bytes);
        assert!(skipped.len() == 1 && skipped[0].starts_with(why), "{why}: {skipped:?}");
    }
}

#[test]
fn truncated_archive_is_never_clean() {
    let scanner = Scanner::new(None);
    let text = b"some text without a secret";
    let mut archives = vec![(gzip(text), 2, 0), (tar("a", text), 512, 1024)];
    for method in [zip::STORED, zip::DEFLATED] {
        archives.extend([0, STREAMED].map(|flags| (zip("a", text, method, flags), 4, 10)));
    }
    for (archive, signature, padding) in archives {
        for length in signature..archive.len() - padding {
            let report = Report::default();
            scan_stream(&scanner, &archive[..length], "f", &report).unwrap();
            assert!(!report.skipped().is_empty(), "{length} of {archive:?}");
        }
    }
    let packed = gzip(SECRET.as_bytes());
    let (found, skipped) = scan(&packed[..packed.len() - 4]);
    assert_eq!(found, ["f:2"]);
    assert_eq!(skipped, ["f: it is truncated"]);
}

#[test]
fn decoder_stops_at_the_ratio() {
    let budget = Budget::default();
    budget.packed.set(1 << 20);
    budget.expanded.set((RATIO_MAX << 20) - 10);
    let mut limited = budget.limit(io::repeat(0));
    assert!(limited.read(&mut [0; 10]).is_ok());
    assert!(limited.read(&mut [0; 1]).is_err());
}

#[test]
fn signatures_in_other_files_are_no_archives() {
    let text = format!("{}mustard\n{}", "x".repeat(256), "y".repeat(300));
    let program = [&b"\x7fELF PK\x03\x04PK\x05\x06"[..], &[7; 100]].concat();
    for bytes in [text.into_bytes(), program] {
        assert_eq!(scan(&bytes), (Vec::new(), Vec::new()));
    }
}

#[test]
fn patterns_allow_entries() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join(crate::ALLOWED_FILE), "*.test\n").unwrap();
    let report = Report::new(Allowed::read(dir.path()).unwrap());
    for flags in [0, ENCRYPTED] {
        let archive = zip("a.test", SECRET.as_bytes(), zip::DEFLATED, flags);
        assert_eq!(scan_with(&report, &archive), (Vec::new(), Vec::new()));
    }
}
