//! `holdfast ceremony check`.

use crate::failure::{Failure, cannot};
use crate::input;
use crate::output::Output;
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use holdfast_crypto::{Share, ShareCheck, ShareSet};
use serde_json::{Value as Json, json};
use std::path::PathBuf;

/// Check that your key share is valid, without sending it.
///
/// The share is verified locally against the cluster's public share set.
#[derive(Args)]
pub(crate) struct Check {
    /// Key share, or `-` for standard input. Prompted for if omitted.
    share: Option<String>,
    /// Work offline with the share set in this file, from `holdfast read sys/share-set --json`.
    #[arg(long, value_name = "FILE")]
    share_set: Option<PathBuf>,
}

impl Check {
    pub(super) const fn is_offline(&self) -> bool {
        self.share_set.is_some()
    }

    pub(super) fn run_offline(self, out: Output) -> Result<(), Failure> {
        let path = self.share_set.clone().unwrap_or_default();
        let sets: Json =
            serde_json::from_str(&input::file_text(&path)?).map_err(cannot("read", &path))?;
        self.check(&sets, out)
    }

    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let response = session.call(Request::get("sys/share-set")).await?;
        self.check(&response.body.unwrap_or_default(), session.out)
    }

    fn check(self, sets: &Json, out: Output) -> Result<(), Failure> {
        let text = input::secret(self.share.as_deref(), "Share (hidden): ")?;
        let (state, set, share) = set_of(sets, &text)?;
        report(out, state, &set, &share)
    }
}

/// A share set in the response of `sys/share-set`: `active` or `next`.
pub(super) fn read_set(sets: &Json, name: &str) -> Option<ShareSet> {
    let set = sets.get(name).filter(|set| !set.is_null())?;
    serde_json::from_value(set.clone()).ok()
}

/// Parses a share and finds its set.
pub(super) fn set_of(sets: &Json, share: &str) -> Result<(&'static str, ShareSet, Share), Failure> {
    let share = Share::parse(share).map_err(|why| Failure::local(why.to_string()))?;
    for state in ["active", "next"] {
        if let Some(set) = read_set(sets, state)
            && matches!(set.check(&share), ShareCheck::Member { .. })
        {
            return Ok((state, set, share));
        }
    }
    let retired: Vec<ShareSet> =
        serde_json::from_value(sets["retired"].clone()).unwrap_or_default();
    let has_it = |set: &ShareSet| matches!(set.check(&share), ShareCheck::Member { .. });
    if retired.iter().any(has_it) {
        let text = "this share is no longer valid: a rekey has retired it. Use your new share.";
        return Err(Failure::local(text));
    }
    let active = read_set(sets, "active")
        .ok_or_else(|| Failure::local("there is no share set: the cluster is not initialized"))?;
    Err(Failure::local(format!(
        "this share is mistyped or from another cluster: it does not belong to share set {} (version {}). Compare it with your copy.",
        hex::encode(active.set_id()),
        active.version()
    )))
}

fn report(out: Output, state: &str, set: &ShareSet, share: &Share) -> Result<(), Failure> {
    let id = hex::encode(set.set_id());
    if out.is_json() {
        return out.json(&json!({
            "valid": true, "index": share.index(), "state": state, "set_id": id, "version": set.version(),
            "threshold": set.threshold(), "shares": set.count(),
        }));
    }
    out.line(&format!(
        "The share is valid: number {} of the {state} share set {id} (version {}). Any {} of its {} shares unseal the cluster.",
        share.index(),
        set.version(),
        set.threshold(),
        set.count()
    ))
}
