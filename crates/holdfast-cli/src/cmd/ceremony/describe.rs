//! Ceremonies in plain words.

use crate::output::plain_text;
use crate::response::{elements, list};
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
        _ => "Unknown ceremony; upgrade the holdfast CLI",
    }
}

/// What happens when enough holders have taken part.
pub(super) fn explain(pending: &Json) -> String {
    let ceremony = &pending["ceremony"];
    let text = |name: &str| plain_text(&ceremony[name]);
    let required = plain_text(&pending["required"]);
    let when = format!("When {required} key holders have submitted their shares,");
    match ceremony["kind"].as_str().unwrap_or_default() {
        "unseal" => format!(
            "{when} these nodes are unsealed and serve requests: {}.",
            list(&pending["sealed_nodes"])
        ),
        "rekey" => format!("{when} new shares are created:\n{}", new_shares(ceremony)),
        "verify-shares" => format!(
            "There are {} new shares (threshold: {}), which do not replace the previous ones yet. Once every new holder has verified theirs, the previous shares become invalid. Enter your new share.",
            text("shares"),
            plain_text(&pending["new_threshold"])
        ),
        "generate-root" => {
            let who = match ceremony["recipient"].as_str() {
                Some(recipient) => format!("It is encrypted to {recipient}."),
                None => {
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

/// All parameters of a rekey, one on each line.
fn new_shares(rekey: &Json) -> String {
    let recipients = elements(&rekey["recipients"]);
    let mut lines = vec![
        format!("  Shares:        {}", rekey["shares"]),
        format!("  Threshold:     {}", rekey["threshold"]),
    ];
    lines.extend(
        recipients
            .iter()
            .map(|one| format!("  Encrypted to:  {}", plain_text(one))),
    );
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
    lines.join("\n")
}

/// A warning for each recipient of several shares.
pub(crate) fn repeated_recipients(ceremony: &Json) -> Vec<String> {
    let mut recipients: Vec<String> = elements(&ceremony["recipients"])
        .iter()
        .map(plain_text)
        .collect();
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
    let digest = report_digest(ceremony.to_string().as_bytes());
    grouped(digest.get(..32).unwrap_or_default())
}

/// Separates the digits into groups of four.
pub(super) fn grouped(digits: &str) -> String {
    let groups = digits.as_bytes().chunks(4).map(String::from_utf8_lossy);
    groups.collect::<Vec<_>>().join(" ")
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
        for (name, value) in [
            ("shares", json!(6)),
            ("threshold", json!(2)),
            ("id", json!("b")),
        ] {
            let mut other = ceremony.clone();
            other[name] = value;
            assert_ne!(fingerprint(&other), own);
        }
    }
}
