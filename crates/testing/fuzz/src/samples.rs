//! Valid inputs of each target.

use holdfast_barrier::snapshot::unpacked;
use holdfast_keys::der::write_integers;
use holdfast_machine::{Command, Delete, Put, Transaction, Write};
use holdfast_recipients::HolderKey;
use holdfast_types::TxnId;
use std::io::Read as _;

/// The snapshot of a new development cluster, whose keys were discarded.
pub(crate) const SNAPSHOT: &[u8] = include_bytes!("../data/new-cluster.snap");

pub(crate) const SECRET: &str = "cänary/\"&1";

pub(crate) const POLICIES: [&str; 3] = [
    r#"# Comment.
path "secret/+/{{identity.entity.name}}/*" { // Behind.
  capabilities = ["read", "list", /* Inside. */ "update"]
  list_scan_response_keys_filter_path = "{{ .path | replace \"a\" \"aa\" }}{{ .key }}"
}

path "secret/{{identity.entity.metadata.team}}" { capabilities = ["deny"] }
"#,
    r#"path "auth/token/create" {
  capabilities = [
    "create", # First.
    "sudo",
  ]
  allowed_parameters = { "ttl" = ["1h", 5, true], "*" = [] }
  denied_parameters = { name = ["{{identity.entity.id}}*"] }
  required_parameters = ["ttl"]
  min_wrapping_ttl = "1s"
  max_wrapping_ttl = 90
  expiration = "2030-12-31T23:59:59Z"
}"#,
    r#"{"path": {"a/\u00e4*": {"capabilities": ["read"]}, "b": {"policy": "write"}}}"#,
];

fn texts(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

pub(crate) fn policies() -> Vec<Vec<u8>> {
    texts(&POLICIES)
}

pub(crate) fn vault_policies() -> Vec<Vec<u8>> {
    let repeated = r#"name = "a" path "a" { capabilities = ["read"] capabilities = ["deny"] }"#;
    texts(&[POLICIES[0], POLICIES[1], repeated])
}

pub(crate) fn vault_config() -> Vec<Vec<u8>> {
    texts(&[
        r#"api_addr = "https://v" log_level = "warn" plugin_directory = "a\n[b]" storage "raft" { path = "a" }
        listener "tcp" { address = "v:8200" tls_cert_file = "a" x_forwarded_for_authorized_addrs = "10.0.0.1" }"#,
        r#"seal "transit" { address = "https://v" key_name = "a" } seal "awskms" { kms_key_id = "a" name = "b" }"#,
    ])
}

/// Each byte of this key is 0x42.
pub(crate) fn holder_key() -> HolderKey {
    let text = format!("age-secret-key-1{}gfpq4egaex", "gfpyysjz".repeat(6));
    HolderKey::parse(&text).expect("a key")
}

pub(crate) fn holders() -> Vec<Vec<u8>> {
    let (private, public) = (holder_key().to_text(), holder_key().recipient());
    vec![
        format!("Zoë = passkey:{0}, recovery:{0}", public.fingerprint()).into(),
        format!("# cluster: a\r\n{}\n", *private).into(),
        public.encrypt(SECRET.as_bytes()).expect("it is short"),
    ]
}

pub(crate) fn go_templates() -> Vec<Vec<u8>> {
    vec![
        b"caf\xe9 {{- /* \xff */ -}} {{ printf \"%5.2f %q %x\\xe9\" 1e3 (slice . 1 2) 'a' | js }}".into(),
        br#"{{define "a"}}{{if lt . 2}}{{.}}{{else}}b{{end}}{{end}}{{range $i := 3}}{{template "a" $i}}{{end}}"#.into(),
    ]
}

pub(crate) fn text_files() -> Vec<Vec<u8>> {
    texts(&["\u{feff}export A=ä # b\r\nB=\"a\\n\\\"\n$b\"\nC='a'", "A\0=\0b\0\r\0"])
}

pub(crate) fn output() -> Vec<Vec<u8>> {
    texts(&[r#"c\u00e4nary\/\"&1 c%C3%A4nary%2F%22%261"#, "c&#228;na\n  ry/&quot;&amp;1\x1b[0m"])
}

pub(crate) fn hcl() -> Vec<Vec<u8>> {
    let configurations = texts(&[
        "template {\n  perms = 0640\n  contents = <<-EOF\n    ${a}\n    EOF\n}\na \"b\" \"c\" { d = null }",
        r#"{"a": [-1.5, 0, false, {"b": "\ud83d\ude00\n\t\\\/"}], "c": {}}"#,
    ]);
    [policies(), configurations].concat()
}

pub(crate) fn templates() -> Vec<Vec<u8>> {
    texts(&[
        r#"{{ printf "v-%s-%q-%d%%" (.DisplayName | truncate 8) (random 20) unix_time | truncate 63 }}"#,
        r#"a{{ .RoleName | uppercase | lowercase | truncate_sha256 9 }}{{uuid}}{{unix_time_millis}}"#,
        r#"{{ "aa" | replace "a" "aaaaaaaa" | replace `` "aaaaaaaa" | utf16le | base64 | sha256 }}"#,
        r#"{{ timestamp "2006-01-02T15:04:05Z" }}"#,
    ])
}

pub(crate) fn ldif() -> Vec<Vec<u8>> {
    texts(&[
        "# Comment\nversion: 1\ndn: cn={{.Username}},dc=a\nobjectClass: top\nuserPassword: {{.Password}}\n\
         member: cn={{.DisplayName}},\n dc=a\n\ndn: cn=b\nchangetype: delete\n",
        "dn: cn=a\r\nchangetype: modify\r\nreplace: unicodePwd\r\n\
         unicodePwd::{{ printf \"%q\" .Password | utf16le | base64 }}\r\n-\r\ndelete: mail\r\n-\r\n",
        "dn: cn=a\nchangetype: modrdn\nnewrdn: cn={{.DisplayName}}\ndeleteoldrdn: 0\nnewsuperior: dc=b\n",
        "ZG46IGNuPWEKY246IGE=",
    ])
}

pub(crate) fn paths() -> Vec<Vec<u8>> {
    texts(&[
        "secret/data/a.b/",
        "a%20b/%2e%2Ec/e\u{301}/\u{1d15e}",
        "a/+/b*",
        "1h30m1.5s",
        "2d",
        "90",
    ])
}

pub(crate) fn der() -> Vec<Vec<u8>> {
    vec![
        write_integers(&[&[0x90; 32], &[1; 31]]).to_vec(),
        write_integers(&[&[], &[0x7f; 300], &[1, 0, 1]]).to_vec(),
        vec![0x80; 64],
    ]
}

pub(crate) fn snapshots() -> Vec<Vec<u8>> {
    let mut plain = Vec::new();
    let read = unpacked(SNAPSHOT).and_then(|mut file| file.read_to_end(&mut plain));
    read.expect("the sample is an archive");
    vec![SNAPSHOT.to_vec(), plain]
}

/// A segment and a bundle of a development cluster, whose keys were discarded.
pub(crate) fn segments() -> Vec<Vec<u8>> {
    vec![
        include_bytes!("../data/writes.seg").to_vec(),
        include_bytes!("../data/writes.bundle").to_vec(),
    ]
}

/// A big-endian length, plus `more`.
fn length(body: &[u8], more: u32) -> [u8; 4] {
    (u32::try_from(body.len()).expect("samples are short") + more).to_be_bytes()
}

pub(crate) fn peer() -> Vec<Vec<u8>> {
    let (key, value) = (vec![1, 2, 3], vec![4; 40]);
    let put = Write::Put(Put { key: key.clone(), replaces: 0, value });
    let command = Command::Transaction(Transaction {
        txn_id: TxnId([7; 16]),
        proposed_at_ms: 1_234_567_890_123,
        asserts: vec![(vec![1, 9], 300)],
        writes: vec![put, Write::Delete(Delete { key, replaces: 5 })],
    });
    let body = command.to_bytes();
    // A message, a frame and an answer.
    let starts: [&[u8]; 3] = [&[3, 0, 0, 5, 220], &[5], &[0]];
    let framed = starts.map(|start| [start, &length(&body, 0), &body].concat());
    [&framed[..], &[body]].concat()
}

pub(crate) fn postgres() -> Vec<Vec<u8>> {
    let message = |kind: &[u8], body: &[u8]| [kind, &length(body, 4), body].concat();
    let start = message(b"", b"\0\x03\0\0user\0app\0database\0d\0options\0-c a=b\0\0");
    let error = message(b"E", b"SFATAL\0C28P01\0Mrole \"v-account\" v-account\0\0");
    let asks = |body: &[u8]| message(b"R", body);
    vec![
        [message(b"", b"\x04\xd2\x16\x2f"), start].concat(),
        message(b"", b"\x04\xd2\x16\x2epid-key-"),
        [message(b"v", &[0; 8]), asks(b"\0\0\0\x05salt"), asks(&[0; 4])].concat(),
        [asks(b"\0\0\0\x0aSCRAM-SHA-256\0\0"), asks(b"\0\0\0\x0br=a,s=YQ==,i=4096")].concat(),
        asks(b"\0\0\0\x03"),
        [error, message(b"Q", b"select 1\0"), message(b"Z", b"T")].concat(),
    ]
}

pub(crate) fn mysql() -> Vec<Vec<u8>> {
    let packet = |sequence: u8, body: &[u8]| {
        let [_, high, middle, low] = length(body, 0);
        [&[low, middle, high, sequence], body].concat()
    };
    let greeting = packet(
        0,
        b"\x0a8.4.0\0\x01\0\0\0scramble\0\xff\xff\x2d\x02\0\xff\xdf\x15\0\0\0\0\0\0\0\0\0\0\
          twelve-bytes\0caching_sha2_password\0",
    );
    let login = |body: &[u8]| [greeting.clone(), packet(2, body), packet(4, &[0; 7])].concat();
    let answer = [&b"\x08\x82\x18\0"[..], &[0; 28], b"app\0\x02abd\0mysql_native_password\0\0"];
    vec![
        login(b"\x01\x03"),
        login(b"\x01\x04"),
        login(b"\xfemysql_native_password\0abcdefghijklmnopqrst\0"),
        login(b"\xfemysql_clear_password\0"),
        login(b"\xff\x15\x04#28000Access denied for 'v-account'@'host' v-account"),
        packet(1, &answer.concat()),
    ]
}
