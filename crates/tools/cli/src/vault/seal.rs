//! Seal status, key shares and the progress of ceremonies as Vault's CLI prints them.

use super::secret::print_rows;
use super::text::{cell, columns, row, shaped};
use crate::failure::Failure;
use crate::output::Output;
use crate::response::elements;
use crate::session::Session;
use holdfast_client::Request;
use serde_json::{Value as Json, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;

const NO_TIME: &str = "0001-01-01T00:00:00Z";
/// Members of `sys/leader` that the status includes if they are set.
const LEADER: [&str; 6] = [
    "is_self",
    "active_time",
    "leader_address",
    "leader_cluster_address",
    "raft_committed_index",
    "raft_applied_index",
];

/// Prints a seal status together with what the node knows about the leader.
pub(crate) async fn status(session: &Session, seal: &Json) -> Result<(), Failure> {
    let mut status = Json::Object(seal.as_object().cloned().unwrap_or_default());
    // A sealed Vault does not answer this.
    let leader = session.client.call(Request::get("sys/leader")).await;
    let leader = leader.ok().and_then(|leader| leader.body).unwrap_or_default();
    status["ha_enabled"] = (leader["ha_enabled"] != false).into();
    status["active_time"] = NO_TIME.into();
    for name in LEADER {
        if !["", "0", "false"].contains(&cell(&leader[name]).as_str()) {
            status[name] = leader[name].clone();
        }
    }
    if session.out.is_json() {
        return session.out.json(&status);
    }
    print_rows(session.out, &status_rows(&status))
}

fn status_rows(status: &Json) -> Vec<Vec<String>> {
    let text = |name: &str| cell(&status[name]);
    let has = |name: &str| !text(name).is_empty();
    let [sealed, recovery, active] =
        ["sealed", "recovery_seal", "is_self"].map(|name| status[name] == true);
    let serves = status["ha_enabled"] == true && !sealed;
    let mode = if active { "active" } else { "standby" };
    let if_set = |label, name| (label, text(name), has(name));
    let rows = [
        ("Seal Type", text("type"), true),
        ("Recovery Seal Type", text("recovery_seal_type"), recovery),
        ("Initialized", text("initialized"), true),
        ("Sealed", text("sealed"), true),
        ("Total Shares", text("n"), !recovery),
        ("Total Recovery Shares", text("n"), recovery),
        ("Threshold", text("t"), true),
        ("Unseal Progress", fraction(status, "t"), sealed),
        ("Unseal Nonce", text("nonce"), sealed),
        ("Version", text("version"), true),
        ("Build Date", text("build_date"), true),
        ("Storage Type", text("storage_type"), true),
        if_set("Cluster Name", "cluster_name"),
        if_set("Cluster ID", "cluster_id"),
        if_set("Removed From Cluster", "removed_from_cluster"),
        ("HA Enabled", text("ha_enabled"), true),
        ("HA Cluster", text("leader_cluster_address"), serves),
        ("HA Mode", mode.to_owned(), serves),
        ("Active Since", text("active_time"), serves && text("active_time") != NO_TIME),
        ("Active Node Address", text("leader_address"), serves && !active),
        if_set("Raft Committed Index", "raft_committed_index"),
        if_set("Raft Applied Index", "raft_applied_index"),
    ];
    shown(rows)
}

/// The rows whose condition holds.
fn shown<const N: usize>(rows: [(&str, String, bool); N]) -> Vec<Vec<String>> {
    let rows = rows.into_iter().filter(|(_, _, is_shown)| *is_shown);
    rows.map(|(label, value, _)| row(label, value)).collect()
}

fn fraction(status: &Json, total: &str) -> String {
    format!("{}/{}", status["progress"], status[total])
}

/// Prints the response to `sys/init`. `threshold` is that of the request.
pub(crate) fn initialized(out: Output, keys: &Json, threshold: &Json) -> Result<(), Failure> {
    let list = |name: &str| elements(&keys[name]);
    let is_recovery = list("keys_base64").is_empty();
    let (kind, shares) = match is_recovery {
        true => ("Recovery", list("recovery_keys_base64")),
        false => ("Unseal", list("keys_base64")),
    };
    if out.is_json() {
        let own = json!([shares.len(), threshold]);
        let (unseal, recovery) = match is_recovery {
            true => (json!([1, 1]), own),
            false => (own, json!([0, 0])),
        };
        return out.json(&json!({
            "unseal_keys_b64": list("keys_base64"),
            "unseal_keys_hex": list("keys"),
            "unseal_shares": unseal[0],
            "unseal_threshold": unseal[1],
            "recovery_keys_b64": list("recovery_keys_base64"),
            "recovery_keys_hex": list("recovery_keys"),
            "recovery_keys_shares": recovery[0],
            "recovery_keys_threshold": recovery[1],
            "root_token": keys["root_token"],
        }));
    }
    for (number, share) in (1..).zip(shares) {
        out.line(&format!("{kind} Key {number}: {}", cell(share)))?;
    }
    out.line(&format!(
        "\nInitial Root Token: {}\n\nVault initialized with {} key shares and a key threshold of {threshold}.\n\
         They are shown only once: give each to a different person.",
        cell(&keys["root_token"]),
        shares.len()
    ))
}

/// Prints the data of `sys/key-status`.
pub(crate) fn key_status(out: Output, data: &Json) -> Result<(), Failure> {
    let key = shaped(data, json!({ "term": 0, "install_time": NO_TIME, "encryptions": 0 }));
    if out.is_json() {
        return out.json(&key);
    }
    let format =
        format_description!("[day] [month repr:short] [year repr:last_two] [hour]:[minute] UTC");
    let installed = OffsetDateTime::parse(&cell(&key["install_time"]), &Rfc3339)
        .ok()
        .and_then(|time| time.checked_to_utc()?.format(format).ok());
    out.line(&columns(&[
        row("Key Term", cell(&key["term"])),
        row("Install Time", installed.unwrap_or_default()),
        row("Encryption Count", cell(&key["encryptions"])),
    ]))
}

/// Prints the state of a root token generation.
pub(crate) fn root_generation(out: Output, status: &Json) -> Result<(), Failure> {
    let defaults = json!({
        "nonce": "", "started": false, "progress": 0, "required": 0, "complete": false,
        "encoded_token": "", "encoded_root_token": "", "pgp_fingerprint": "", "otp": "",
        "otp_length": 0,
    });
    let status = shaped(status, defaults);
    if out.is_json() {
        return out.json(&status);
    }
    let text = |name: &str| cell(&status[name]);
    let if_set = |label, name| (label, text(name), status[name] != "" && status[name] != 0);
    out.line(&columns(&shown([
        ("Nonce", text("nonce"), true),
        ("Started", text("started"), true),
        ("Progress", fraction(&status, "required"), true),
        ("Complete", text("complete"), true),
        if_set("PGP Fingerprint", "pgp_fingerprint"),
        if_set("Encoded Token", "encoded_token"),
        if_set("OTP", "otp"),
        if_set("OTP Length", "otp_length"),
    ])))
}

/// Prints the state of a rekey or of its verification, or the new shares.
pub(crate) fn rekey(out: Output, status: &Json) -> Result<(), Failure> {
    if out.is_json() {
        return out.json(status);
    }
    let text = |name: &str| cell(&status[name]);
    let verifies = !text("verification_nonce").is_empty();
    if status["complete"] == true {
        let shares = elements(&status["keys_base64"]);
        if shares.is_empty() {
            return out.line("Rekey verification successful. The new keys are now active.");
        }
        out.line("")?;
        for (number, share) in (1..).zip(shares) {
            out.line(&format!("Key {number}: {}", cell(share)))?;
        }
        out.line(&format!("\nOperation nonce: {}", text("nonce")))?;
        if !verifies {
            return out.line("\nThe keys are shown only once: give each to a different person.");
        }
        out.line("\nThe current keys stay valid until the new ones are verified.\n")?;
        return print_rows(out, &[row("Verification Nonce", text("verification_nonce"))]);
    }
    let started = status["started"] == true;
    let is_verification = status["required"].is_null();
    let is_rekey = started && !is_verification;
    let rows = [
        ("Nonce", text("nonce"), !is_verification),
        ("Started", text("started"), true),
        ("Rekey Progress", fraction(status, "required"), is_rekey),
        ("New Shares", text("n"), started),
        ("New Threshold", text("t"), started),
        ("Verification Required", text("verification_required"), is_rekey),
        ("Verification Nonce", text("verification_nonce"), verifies),
        ("Verification Nonce", text("nonce"), is_verification),
        ("Verification Progress", fraction(status, "t"), is_verification),
    ];
    print_rows(out, &shown(rows))
}
