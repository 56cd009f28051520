//! Ceremonies in plain words.

use crate::output::plain_text;
use crate::response::list;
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
        "rekey" => {
            let recipients = list(&ceremony["recipients"]);
            let who = if recipients.is_empty() {
                "They are shown to the holder who submits the last share.".to_owned()
            } else {
                format!("Each is encrypted to its holder: {recipients}.")
            };
            let until = if ceremony["verify"] == true {
                "all new holders have verified theirs"
            } else {
                "the new ones have unsealed a node"
            };
            format!(
                "{when} {} new shares are created, of which {} unseal the cluster. {who} The current shares stay valid until {until}.",
                text("shares"),
                text("threshold"),
            )
        }
        "verify-shares" => format!(
            "There are {} new shares, which do not replace the previous ones yet. Once every new holder has verified theirs, the previous shares become invalid. Enter your new share.",
            text("shares")
        ),
        "generate-root" => {
            let who = match ceremony["recipient"].as_str() {
                Some(recipient) => format!("It is encrypted to {recipient}."),
                None => "Only the holder who started the ceremony can decode it.".to_owned(),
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

/// A duration in seconds.
pub(super) fn lifetime(seconds: &Json) -> String {
    format_go_duration(Duration::from_secs(seconds.as_u64().unwrap_or_default()))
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
