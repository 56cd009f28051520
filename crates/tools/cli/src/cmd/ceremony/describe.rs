//! Ceremonies in plain words.

use crate::failure::Failure;
use crate::output::{one_line, plain_text};
use crate::response::{elements, list, short_time};
use crate::session::Session;
use holdfast_audit::report_digest;
use holdfast_types::format_go_duration;
use serde_json::Value as Json;
use std::time::Duration;

/// The name of a kind of ceremony.
pub(super) fn title(kind: &Json) -> &'static str {
    match kind.as_str().unwrap_or_default() {
        "init" => "Initialization",
        "unseal" => "Unseal the cluster",
        "rekey" => "Rekey: replace the key shares",
        "verify-shares" => "Verify the new key shares",
        "generate-root" => "Generate a root token",
        "recover" => "Recover from quorum loss",
        "proof" => "Proof of custody",
        "seal" => "Seal the cluster",
        "cancel" => "Cancellation",
        _ => "Unknown ceremony; upgrade the holdfast CLI",
    }
}

/// What happens when enough holders have taken part.
pub(crate) fn explain(pending: &Json) -> String {
    let ceremony = &pending["ceremony"];
    let text = |name: &str| plain_text(&ceremony[name]);
    let required = plain_text(&pending["required"]);
    let when = format!("When {required} key holders have submitted their shares,");
    match ceremony["kind"].as_str().unwrap_or_default() {
        "unseal" => format!(
            "{}{when} these nodes are unsealed and serve requests: {}.{}",
            seal_cause(pending),
            list(&pending["sealed_nodes"]),
            other_nodes(pending)
        ),
        "rekey" => format!("{when} new shares are created:\n{}", new_shares(pending)),
        "verify-shares" => format!(
            "There are {} new shares (threshold: {}), which do not replace the previous ones yet. Once every new holder has verified theirs, the previous shares become invalid. This takes your new share.",
            text("shares"),
            plain_text(&pending["new_threshold"])
        ),
        "generate-root" => {
            let name = pending["recipient_name"].as_str().map(one_line);
            let who = match (name, ceremony["recipient"].as_str().map(one_line)) {
                (Some(name), Some(key)) => format!("It is encrypted to {name} ({key})."),
                (Some(one), None) | (None, Some(one)) => format!("It is encrypted to {one}."),
                (None, None) => {
                    "It is encoded with the one-time password (OTP) of the key holder who starts the ceremony."
                        .to_owned()
                }
            };
            format!(
                "{when} a new root token is generated. It has unrestricted access for {}. {who}",
                lifetime(&ceremony["ttl"])
            )
        }
        "recover" => {
            format!("The cluster has lost quorum. {when} the surviving nodes form a new cluster:")
        }
        _ => String::new(),
    }
}

/// A named holder's fingerprint covers the value in the ceremony.
fn unseal_fact<'a>(pending: &'a Json, name: &str) -> &'a Json {
    pending["ceremony"].get(name).unwrap_or(&pending[name])
}

fn seal_cause(pending: &Json) -> String {
    let time = unseal_fact(pending, "sealed_at")
        .as_str()
        .map_or_else(String::new, |time| format!(" at {}", one_line(time)));
    match unseal_fact(pending, "cause").as_str() {
        Some("start") => "Cause: nodes have started, restarted or joined.\n".to_owned(),
        Some("seal") => format!(
            "Cause: AN OPERATOR SEALED THE CLUSTER{time}, as in an attack. Ask whether the danger is over.\n"
        ),
        Some("restore") => {
            format!("Cause: A BACKUP WAS RESTORED{time}. Ask whether that was intended.\n")
        }
        other => other.map_or_else(String::new, |cause| format!("Cause: {}.\n", one_line(cause))),
    }
}

fn other_nodes(pending: &Json) -> String {
    let sealed = elements(&pending["sealed_nodes"]);
    let others: Json = elements(unseal_fact(pending, "nodes"))
        .iter()
        .filter(|id| !sealed.contains(id))
        .cloned()
        .collect();
    match elements(&others) {
        [] => String::new(),
        _ => format!(" So are these, if they answer by then: {}.", list(&others)),
    }
}

/// An element of `outcomes` in `sys/ceremonies`.
pub(super) fn outcome_line(one: &Json) -> String {
    let by = match elements(&one["by"]) {
        [] => String::new(),
        _ => format!(" by {}", list(&one["by"])),
    };
    let effect = match (one["kind"].as_str(), one["outcome"].as_str()) {
        (Some("verify-shares"), Some("completed")) => " The previous shares are no longer valid.",
        (Some("verify-shares"), Some("cancelled")) => {
            " The new shares were discarded, and NO KEY WAS REVOKED."
        }
        (_, Some("superseded")) => " Another rekey took its place.",
        (_, Some("reset")) => " Every holder must verify again.",
        _ => "",
    };
    one_line(&format!(
        "{}  {}: {}{by}.{effect}",
        short_time(&one["time"]),
        title(&one["kind"]),
        plain_text(&one["outcome"])
    ))
}

/// How the latest ceremonies have ended, newest first.
pub(super) fn show_outcomes(session: &Session, state: &Json) -> Result<(), Failure> {
    let lines: Vec<String> = elements(&state["outcomes"]).iter().map(outcome_line).collect();
    if lines.is_empty() {
        return Ok(());
    }
    session.out.done(&format!("Latest ceremonies:\n  {}\n", lines.join("\n  ")))
}

/// All parameters of a rekey, one on each line.
fn new_shares(pending: &Json) -> String {
    let rekey = &pending["ceremony"];
    let recipients = elements(&rekey["recipients"]);
    let mut lines = vec![
        format!("  Shares:        {}", rekey["shares"]),
        format!("  Threshold:     {}", rekey["threshold"]),
    ];
    let current = elements(&pending["current"]);
    for one in recipients.iter().map(plain_text) {
        let is_new = !current.is_empty() && current.iter().all(|now| now["fingerprint"] != one);
        let label = if is_new { "New holder:" } else { "Key holder:" };
        lines.push(one_line(&match pending["names"][&one].as_str() {
            _ if rekey["named"] != true => format!("  Encrypted to:  {one}"),
            name => format!("  {label}    {}  {}", grouped(&one), name.unwrap_or("")),
        }));
    }
    for one in current
        .iter()
        .filter(|one| one["name"].is_string() && !recipients.contains(&one["fingerprint"]))
    {
        let [keys, name] = ["fingerprint", "name"].map(|at| plain_text(&one[at]));
        lines.push(one_line(&format!("  Removed:       {}  {name}", grouped(&keys))));
    }
    if recipients.is_empty() {
        let who = "nobody; the holder who submits the last share sees all in plaintext";
        lines.push(format!("  Encrypted to:  {who}"));
    }
    let verification = match rekey["verify"] == true {
        true => "required; the current shares stay valid until all new ones are verified",
        false => "not required; the current shares stay valid until the new ones unseal a node",
    };
    let backup = match rekey["backup"] == true {
        true => "the cluster keeps the encrypted shares at sys/rekey/backup",
        false => "none",
    };
    lines.push(format!("  Verification:  {verification}"));
    lines.push(format!("  Backup:        {backup}"));
    lines.extend(repeated_recipients(rekey));
    if let next @ [_, ..] = elements(&pending["next"]) {
        lines.push("warning: this supersedes the new shares that wait for verification".to_owned());
        let kept = current.iter().filter(|one| {
            recipients.contains(&one["fingerprint"])
                && next.iter().all(|new| new["fingerprint"] != one["fingerprint"])
        });
        lines.extend(kept.map(|one| {
            one_line(&format!("warning: it undoes the removal of the keys of {}", one["name"]))
        }));
    }
    lines.join("\n")
}

/// Names by fingerprint. These are computed here, so a name appears only if the ceremony covers it.
pub(super) fn proposed_names(proposed: &Json) -> Json {
    let key = |key: &Json| [&key["kind"], &key["recipient"]].map(plain_text).join(":");
    let entry = |one: &Json| {
        let keys: Vec<String> = elements(&one["keys"]).iter().map(key).collect();
        let name = plain_text(&one["name"]);
        (digest(&format!("{name}={}", keys.join(","))), name)
    };
    elements(proposed).iter().map(entry).collect()
}

fn digest(text: &str) -> String {
    report_digest(text.as_bytes()).chars().take(32).collect()
}

/// A warning for each recipient of several shares.
pub(crate) fn repeated_recipients(ceremony: &Json) -> Vec<String> {
    let mut recipients: Vec<String> =
        elements(&ceremony["recipients"]).iter().map(plain_text).collect();
    recipients.sort_unstable();
    let threshold = &ceremony["threshold"];
    recipients
        .chunk_by(PartialEq::eq)
        .filter(|same| same.len() > 1)
        .map(|same| {
            let (name, count) = (&same[0], same.len());
            format!("warning: {name} gets {count} shares, and {threshold} unseal the cluster")
        })
        .collect()
}

/// A duration in seconds.
pub(super) fn lifetime(seconds: &Json) -> String {
    seconds
        .as_u64()
        .map(Duration::from_secs)
        .map_or_else(|| "an unknown time".to_owned(), format_go_duration)
}

/// Identifies everything that the holders agree to. Computed here, so that a server cannot show one thing and name another.
pub(super) fn fingerprint(ceremony: &Json) -> String {
    grouped(&digest(&ceremony.to_string()))
}

/// Separates the digits into groups of four.
pub(crate) fn grouped(digits: &str) -> String {
    digits.as_bytes().chunks(4).map(String::from_utf8_lossy).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn fingerprint_covers_every_parameter() {
        let ceremony = json!({ "kind": "rekey", "shares": 5, "threshold": 3, "id": "a" });
        let own = fingerprint(&ceremony);
        assert_eq!((own.len(), own.split(' ').count()), (39, 8));
        for (name, value) in [("shares", json!(6)), ("threshold", json!(2)), ("id", json!("b"))] {
            let mut other = ceremony.clone();
            other[name] = value;
            assert_ne!(fingerprint(&other), own);
        }
    }
}
