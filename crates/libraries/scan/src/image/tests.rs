//! Tests with archives in both layouts of `docker save`.

use super::*;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write as _;

const SECRET: &[u8] = b"one\napi_key = \"Zk3vQ9xTLm2wRt8yPq\"\n";

fn archive(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len().try_into().unwrap());
        header.set_mode(0o644);
        builder.append_data(&mut header, name, *text).unwrap();
    }
    builder.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn scan(image: &[u8]) -> (Report, Result<(), Error>) {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(image).unwrap();
    let report = Report::default();
    let scanned = scan_image(&Scanner::new(None), file.path(), &report);
    (report, scanned)
}

fn found(image: &[u8]) -> Vec<(Option<String>, String, u64)> {
    let (report, scanned) = scan(image);
    scanned.unwrap();
    let findings = report.findings().into_iter();
    findings.map(|found| (found.place.layer, found.place.file, found.line)).collect()
}

#[test]
fn files_in_layers_are_found() {
    let long = format!("app/{}.env", "directory/".repeat(20));
    let layer = archive(&[("etc/passwd", b"root\n"), (&long, SECRET)]);
    let former = archive(&[("0123456789abcdef/layer.tar", &layer), ("manifest.json", b"[]")]);
    let expected = [(Some("0123456789ab".to_owned()), long, 2)];
    assert_eq!(found(&former), expected);
    let current =
        archive(&[("blobs/sha256/0123456789abcdef", &gzip(&layer)), ("index.json", b"{}")]);
    assert_eq!(found(&current), expected);
}

#[test]
fn environment_variables_of_the_image_are_found() {
    let settings = br#"{"config":{"Env":["PATH=/bin","DB_PASSWORD=Zk3vQ9xTLm2wRt8yPq"]}}"#;
    let image = archive(&[("blobs/sha256/abc", settings)]);
    assert_eq!(found(&image), [(None, "blobs/sha256/abc".to_owned(), 1)]);
}

#[test]
fn packed_files_in_layers_are_found() {
    let layer = archive(&[("app.tgz", &gzip(&archive(&[("a.env", SECRET)])))]);
    let image = archive(&[("abc/layer.tar", &layer)]);
    let expected = (Some("abc".to_owned()), "app.tgz!/a.env".to_owned(), 2);
    assert_eq!(found(&image), [expected]);
}

#[test]
fn truncated_layer_is_reported_and_others_are_read() {
    let layer = archive(&[("a.env", SECRET)]);
    let image = archive(&[("a/layer.tar", &layer[..515]), ("b/layer.tar", &layer)]);
    let (report, scanned) = scan(&image);
    assert!(scanned.is_ok());
    assert_eq!((report.count(), report.skipped().len()), (1, 1));
}

#[test]
fn unreadable_layer_is_reported() {
    let (report, scanned) =
        scan(&archive(&[("blobs/sha256/abc", &[0x28, 0xb5, 0x2f, 0xfd, 0, 0])]));
    assert!(scanned.is_ok() && report.skipped().len() == 1);
    let (_, scanned) =
        scan(b"no archive, but long enough for the header of one".repeat(20).as_slice());
    assert!(scanned.is_err());
}

#[test]
fn second_size_cannot_hide_a_file() {
    let mut builder = tar::Builder::new(Vec::new());
    let properties = [("size", &b"4"[..])];
    builder.append_pax_extensions(properties).unwrap();
    let (_, scanned) = scan(&builder.into_inner().unwrap());
    assert!(scanned.is_err());
}

#[test]
fn reading_stops_at_the_limit() {
    let bytes = Cell::new(BYTES_MAX - 10);
    let from = &mut io::repeat(0);
    let mut limited = Limited { from, bytes: &bytes };
    assert!(limited.read(&mut [0; 10]).is_ok());
    assert!(limited.read(&mut [0; 1]).is_err());
}
