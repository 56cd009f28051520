//! The hash chain of a device's lines on one node.
//!
//! Each line is a JSON object whose last members are `seq`, which counts lines, and `prev`, the hash of the previous
//! line. Parsers of Vault's format ignore both. Checkpoints are lines signed with the node's audit key.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use holdfast_barrier::Stored;
use holdfast_types::Date;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

/// `prev` of the first line.
const START: &str = "0000000000000000000000000000000000000000000000000000000000000000";

/// About how many bytes `seq` and `prev` add to a record.
pub(crate) const CHAIN_BYTES: usize = 104;

/// The position after a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Link {
    /// Its number, from 1; 0 before the first line.
    pub(crate) seq: u64,
    /// Its hash in hexadecimal.
    pub(crate) hash: String,
}

impl Default for Link {
    fn default() -> Self {
        Self { seq: 0, hash: START.to_owned() }
    }
}

impl Link {
    /// The position after an existing line without its line break; `None` if it is not part of a chain.
    pub(crate) fn after(line: &[u8]) -> Option<Self> {
        let record: Json = serde_json::from_slice(line).ok()?;
        let seq = record.get("seq")?.as_u64()?;
        Some(Self { seq, hash: hash(line) })
    }

    /// Appends a record, which is a JSON object, and its line break.
    pub(crate) fn append(&mut self, record: &str, lines: &mut Vec<u8>) {
        let start = lines.len();
        let open = record.strip_suffix('}').unwrap_or(record);
        lines.extend_from_slice(open.as_bytes());
        let members = format!(r#","seq":{},"prev":"{}"}}"#, self.seq + 1, self.hash);
        lines.extend_from_slice(members.as_bytes());
        self.seq += 1;
        self.hash = hash(&lines[start..]);
        lines.push(b'\n');
    }
}

pub(crate) fn hash(line: &[u8]) -> String {
    // Without SHA instructions in the processor, the crate `sha2` has no vector code.
    let mut digits = vec![0; START.len()];
    hex::encode_to_slice(digest(&SHA256, line), &mut digits).expect("two digits for each byte");
    String::from_utf8(digits).expect("digits are ASCII")
}

/// The last checkpoint of a device on one node, as the cluster stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// Accessor of the device.
    pub device: String,
    /// The node's id.
    pub node: u64,
    /// Number of the checkpoint's line.
    pub seq: u64,
    /// Hash of the line.
    pub hash: String,
    /// The node's public key, base64.
    pub key: String,
    /// Time, milliseconds since the Unix epoch.
    pub time_ms: u64,
}

impl Stored for Checkpoint {
    const VERSION: u8 = 1;
}

/// Signs the checkpoints of a device.
pub(crate) struct Signer {
    pub(crate) key: Ed25519KeyPair,
    pub(crate) device: String,
    pub(crate) node: u64,
}

impl Signer {
    /// Appends a signed checkpoint.
    pub(crate) fn append(&self, link: &mut Link, lines: &mut Vec<u8>, now_ms: u64) -> Checkpoint {
        let time = holdfast_types::rfc3339(Date::from_unix_ms(now_ms));
        let text = signed_text(&self.device, self.node, link.seq + 1, &link.hash, &time);
        let key = BASE64.encode(self.key.public_key().as_ref());
        let record = json!({
            "time": time,
            "type": "checkpoint",
            // Pipelines for Vault's records fail without this member.
            "request": { "operation": "checkpoint" },
            "checkpoint": {
                "device": self.device,
                "node": self.node,
                "key": key,
                "signature": BASE64.encode(self.key.sign(text.as_bytes()).as_ref()),
            },
        });
        link.append(&record.to_string(), lines);
        Checkpoint {
            device: self.device.clone(),
            node: self.node,
            seq: link.seq,
            hash: link.hash.clone(),
            key,
            time_ms: now_ms,
        }
    }
}

fn signed_text(device: &str, node: u64, seq: u64, prev: &str, time: &str) -> String {
    format!("holdfast audit checkpoint\n{device}\n{node}\n{seq}\n{prev}\n{time}\n")
}

/// The device, node and public key of a checkpoint line; `None` if its signature is wrong.
pub(crate) fn check_signature(record: &Json) -> Option<(String, u64, String)> {
    let checkpoint = record.get("checkpoint")?;
    let text = |value: &Json, name: &str| Some(value.get(name)?.as_str()?.to_owned());
    let device = text(checkpoint, "device")?;
    let node = checkpoint.get("node")?.as_u64()?;
    let key = text(checkpoint, "key")?;
    let signature = BASE64.decode(text(checkpoint, "signature")?).ok()?;
    let seq = record.get("seq")?.as_u64()?;
    let signed = signed_text(&device, node, seq, &text(record, "prev")?, &text(record, "time")?);
    UnparsedPublicKey::new(&ED25519, BASE64.decode(&key).ok()?)
        .verify(signed.as_bytes(), &signature)
        .ok()?;
    Some((device, node, key))
}
