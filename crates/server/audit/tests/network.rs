//! Devices that send records to other systems, with the other side in this process.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

use holdfast_audit::{Device, Devices, Entry, Settings, write};
use holdfast_types::NodeId;
use rcgen::{CertifiedKey, generate_simple_self_signed};
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value as Json, json};
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, UnixDatagram};
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(20);

/// Starts one device.
fn device(directory: &Path, kind: &str, options: &[(&str, &str)]) -> Arc<[Arc<Device>]> {
    follow(&Devices::new(Some(directory.to_owned())), 1, &settings(kind, options))
}

fn settings(kind: &str, options: &[(&str, &str)]) -> Settings {
    let options = options.iter();
    let entry = Entry {
        path: kind.to_owned(),
        kind: kind.to_owned(),
        description: String::new(),
        options: options.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
        accessor: format!("{kind}_1"),
        required: true,
    };
    Settings { generation: 1, devices: vec![entry], headers: Vec::new() }
}

fn follow(devices: &Devices, unseal: u64, settings: &Settings) -> Arc<[Arc<Device>]> {
    let started = devices.follow(unseal, settings, || Ok::<_, Infallible>((NodeId(1), Vec::new())));
    started.unwrap().unwrap()
}

async fn record(devices: &[Arc<Device>], number: u64) {
    let record = json!({ "time": "2026-01-02T03:04:05Z", "number": number }).to_string();
    let records = devices.iter().map(|device| (Arc::clone(device), vec![record.clone()]));
    write(records.collect(), false).await.unwrap();
}

/// Reads a syslog message with its length in front, and returns its record.
async fn counted_message(from: &mut (impl AsyncRead + Unpin)) -> Json {
    let mut length = String::new();
    loop {
        let byte = timeout(PATIENCE, from.read_u8()).await.unwrap().unwrap();
        if byte == b' ' {
            break;
        }
        length.push(char::from(byte));
    }
    let mut message = vec![0; length.parse().unwrap()];
    from.read_exact(&mut message).await.unwrap();
    parsed(&message)
}

/// The record in a message of RFC 5424.
fn parsed(message: &[u8]) -> Json {
    let text = std::str::from_utf8(message).unwrap();
    let fields: Vec<&str> = text.splitn(8, ' ').collect();
    let [priority, _time, _host, tag, process, id, data, record] = fields[..] else {
        panic!("{text}")
    };
    assert_eq!((priority, tag, id, data), ("<38>1", "holdfast", "audit", "-"));
    assert_eq!(process, std::process::id().to_string());
    serde_json::from_str(record).unwrap()
}

#[tokio::test]
async fn records_of_an_outage_are_sent_afterwards() {
    let dir = tempfile::tempdir().unwrap();
    let address = holdfast_ports::free_address();
    let listener = TcpListener::bind(address).await.unwrap();
    let options = [("address", &*address.to_string())];
    let devices = device(dir.path(), "socket", &options);
    record(&devices, 1).await;
    let (stream, _) = listener.accept().await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    let mut seqs = Vec::new();
    while seqs.len() < 2 {
        let line = timeout(PATIENCE, lines.next_line()).await.unwrap().unwrap();
        let line: Json = serde_json::from_str(&line.unwrap()).unwrap();
        seqs.push(line["seq"].as_u64().unwrap());
    }
    drop((lines, listener));
    for number in 2..50 {
        record(&devices, number).await;
    }
    let listener = TcpListener::bind(address).await.unwrap();
    let (stream, _) = timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
    let mut lines = BufReader::new(stream).lines();
    while seqs.last() != Some(&50) {
        let line = timeout(PATIENCE, lines.next_line()).await.unwrap().unwrap();
        let line: Json = serde_json::from_str(&line.unwrap()).unwrap();
        seqs.push(line["seq"].as_u64().unwrap());
    }
    assert_eq!(seqs, (1..=50).collect::<Vec<u64>>());
}

#[tokio::test]
async fn device_that_a_restore_removes_sends_its_spool() {
    let (dir, address) = (tempfile::tempdir().unwrap(), holdfast_ports::free_address());
    let devices = Devices::new(Some(dir.path().to_owned()));
    let before = settings("socket", &[("address", &address.to_string())]);
    record(&follow(&devices, 1, &before), 7).await;
    assert!(follow(&devices, 2, &Settings::default()).is_empty());
    let late = devices.follow(1, &before, || Err("an earlier unseal starts no device"));
    assert!(late.unwrap().is_err());
    assert!(devices.states()[0].waiting_bytes > 0);

    let listener = TcpListener::bind(address).await.unwrap();
    let (stream, _) = timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
    let mut lines = BufReader::new(stream).lines();
    let mut next = async || timeout(PATIENCE, lines.next_line()).await.unwrap().unwrap();
    while !next().await.unwrap().contains("\"number\":7") {}
}

#[tokio::test]
async fn syslog_messages_arrive_over_tls() {
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let CertifiedKey { cert, signing_key } =
        generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(signing_key.serialize_der().into());
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![cert.der().clone()], key)
        .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("localhost:{}", listener.local_addr().unwrap().port());
    let dir = tempfile::tempdir().unwrap();
    let pem = cert.pem();
    let options = [("address", &*address), ("socket_type", "tls"), ("ca_cert", &pem)];
    let devices = device(dir.path(), "syslog", &options);
    record(&devices, 7).await;
    let (stream, _) = timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let mut stream = acceptor.accept(stream).await.unwrap();
    assert_eq!(counted_message(&mut stream).await["type"], "checkpoint");
    assert_eq!(counted_message(&mut stream).await["number"], 7);
}

#[tokio::test]
async fn syslog_datagrams_that_are_too_long_are_shortened() {
    let dir = tempfile::tempdir().unwrap();
    let socket = UnixDatagram::bind(dir.path().join("log")).unwrap();
    let options = [("address", "log"), ("socket_type", "unix")];
    let devices = device(dir.path(), "syslog", &options);
    let long = json!({ "time": "2026-01-02T03:04:05Z", "data": "x".repeat(1 << 20) });
    let records = vec![(Arc::clone(&devices[0]), vec![long.to_string()])];
    write(records, false).await.unwrap();
    let mut bytes = vec![0; 1 << 20];
    for seq in 1..=2 {
        let read = timeout(PATIENCE, socket.recv(&mut bytes)).await.unwrap();
        assert_eq!(parsed(&bytes[..read.unwrap()])["seq"], seq);
    }
}

#[tokio::test]
async fn http_batches_are_repeated_until_accepted() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/ingest", listener.local_addr().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let options = [("url", &*url), ("authorization", "Bearer a")];
    let devices = device(dir.path(), "http", &options);
    record(&devices, 7).await;
    for status in ["503 Service Unavailable", "200 OK"] {
        let (stream, _) = timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
        let mut stream = BufReader::new(stream);
        let (mut length, mut authorized) = (0, false);
        loop {
            let mut line = String::new();
            stream.read_line(&mut line).await.unwrap();
            let line = line.trim_end().to_ascii_lowercase();
            if let Some(value) = line.strip_prefix("content-length: ") {
                length = value.parse().unwrap();
            }
            authorized |= line == "authorization: bearer a";
            if line.is_empty() {
                break;
            }
        }
        assert!(authorized);
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await.unwrap();
        let lines = String::from_utf8(body).unwrap();
        assert!(lines.lines().count() == 2 && lines.contains(r#""number":7"#), "{lines}");
        let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
        stream.write_all(answer.as_bytes()).await.unwrap();
    }
}

#[tokio::test]
async fn rsyslog_stores_records_unchanged() {
    let server = Path::new("/usr/sbin/rsyslogd");
    if !holdfast_skip::are_installed(&[server]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let address = holdfast_ports::free_address();
    let (config, output) = (dir.path().join("conf"), dir.path().join("output"));
    let text = format!(
        "module(load=\"imtcp\")\ninput(type=\"imtcp\" port=\"{}\" address=\"127.0.0.1\")\n\
         template(name=\"t\" type=\"string\" string=\"%app-name% %syslogfacility-text% %msg%\\n\")\n\
         action(type=\"omfile\" file=\"{}\" template=\"t\")\n",
        address.port(),
        output.display(),
    );
    std::fs::write(&config, text).unwrap();
    let mut process = std::process::Command::new(server)
        .arg("-n")
        .arg("-f")
        .arg(&config)
        .arg("-i")
        .arg(dir.path().join("pid"))
        .spawn()
        .unwrap();
    let options = [("address", &*address.to_string()), ("facility", "LOCAL1")];
    let devices = device(dir.path(), "syslog", &options);
    record(&devices, 7).await;
    let deadline = Instant::now() + PATIENCE;
    let stored = loop {
        let text = std::fs::read_to_string(&output).unwrap_or_default();
        if text.lines().count() >= 2 || Instant::now() > deadline {
            break text;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    process.kill().unwrap();
    process.wait().unwrap();
    let record = stored.lines().nth(1).and_then(|line| line.strip_prefix("holdfast local1 "));
    let record: Json = serde_json::from_str(record.unwrap().trim()).unwrap();
    assert_eq!((&record["number"], &record["seq"]), (&json!(7), &json!(2)));
}
