//! The Shamir parameters that `operator init` and `operator rekey` have in common.

use crate::cmd::ceremony::consent::TypedFlags;
use crate::cmd::ceremony::describe::{grouped, repeated_recipients};
use crate::failure::Failure;
use crate::output::{Output, one_line, plain_text, print_stderr};
use crate::recipient::Holder;
use crate::response::elements;
use clap::Args;
use serde_json::{Value as Json, json};

const SHARES: u8 = 5;
const THRESHOLD: u8 = 3;

#[derive(Args)]
pub(super) struct Shamir {
    /// Number of key shares. Defaults to one per recipient, or 5.
    #[arg(long, visible_alias = "key-shares", short = 'n', value_name = "COUNT")]
    pub(super) shares: Option<u8>,
    /// Number of shares required to unseal. Defaults to 3, or all shares if there are fewer.
    #[arg(long, visible_alias = "key-threshold", short = 't', value_name = "COUNT")]
    pub(super) threshold: Option<u8>,
    /// PGP public key, age recipient, or file with one, to encrypt a share to. Repeat per share.
    #[arg(long = "recipient", value_name = "FILE_OR_KEY")]
    recipients: Vec<String>,
    /// Vault's name for --recipient, with commas between the files.
    #[arg(long, hide = true, value_delimiter = ',', conflicts_with = "recipients")]
    pgp_keys: Vec<String>,
    /// Named key holder, whose encrypted share the cluster keeps. KEY is a public key or a file with
    /// one. Repeat per holder; a repeated name adds a key. In a rekey, NAME alone keeps a holder.
    #[arg(long = "holder", value_name = "NAME=KEY", conflicts_with_all = ["recipients", "pgp_keys"])]
    pub(super) named: Vec<String>,
}

/// Vault's flags for a cluster with auto-unseal, whose key shares are its recovery keys.
#[derive(Args)]
pub(super) struct Recovery {
    /// The same as --shares.
    #[arg(long, hide = true)]
    recovery_shares: Option<u8>,
    /// The same as --threshold.
    #[arg(long, hide = true)]
    recovery_threshold: Option<u8>,
    /// The same as --pgp-keys.
    #[arg(long, hide = true, value_delimiter = ',', conflicts_with = "named")]
    recovery_pgp_keys: Vec<String>,
}

impl Shamir {
    /// Adds the recovery flags. If both kinds are given, `prefers_recovery` chooses.
    pub(super) fn with(mut self, recovery: Recovery, prefers_recovery: bool) -> Self {
        let choose = |own: Option<u8>, other: Option<u8>| match prefers_recovery {
            true => other.or(own),
            false => own.or(other),
        };
        let is_repeated = self.shares.and(recovery.recovery_shares).is_some()
            || self.threshold.and(recovery.recovery_threshold).is_some();
        self.shares = choose(self.shares, recovery.recovery_shares);
        self.threshold = choose(self.threshold, recovery.recovery_threshold);
        let has_own = !self.recipients.is_empty() || !self.pgp_keys.is_empty();
        if is_repeated || (has_own && !recovery.recovery_pgp_keys.is_empty()) {
            let verb = if prefers_recovery { "override" } else { "yield to" };
            print_stderr(&format!(
                "warning: the --recovery flags {verb} --shares, --threshold and --recipient"
            ));
        }
        if !recovery.recovery_pgp_keys.is_empty() && (prefers_recovery || !has_own) {
            (self.recipients, self.pgp_keys) = (Vec::new(), recovery.recovery_pgp_keys);
        }
        self
    }

    /// The flags that were given. `holders` are those of [`Self::request`].
    pub(super) fn typed(&self, holders: &[Holder]) -> TypedFlags {
        let recipients = (!holders.is_empty()).then(|| fingerprints(holders));
        TypedFlags::default()
            .with("--shares", "shares", self.shares)
            .with("--threshold", "threshold", self.threshold)
            .with("--recipient", "recipients", recipients)
    }

    /// The body of the request, and the holders to whom the shares are encrypted.
    pub(super) fn request(&self) -> Result<(Json, Vec<Holder>), Failure> {
        let mut holders = self
            .recipients
            .iter()
            .chain(&self.pgp_keys)
            .map(|given| Holder::read(given))
            .collect::<Result<Vec<_>, _>>()?;
        holders.extend(Holder::read_named(&self.named)?);
        let by_holders = u8::try_from(holders.len()).ok().filter(|count| *count > 0);
        let shares = self.shares.or(by_holders).unwrap_or(SHARES);
        let threshold = self.threshold.unwrap_or(THRESHOLD.min(shares));
        let mut body = json!({ "secret_shares": shares, "secret_threshold": threshold });
        if !holders.is_empty() {
            let field = self.named.first().map_or("pgp_keys", |_| "holders");
            body[field] = holders.iter().map(|holder| holder.key.as_str()).collect();
        }
        Ok((body, holders))
    }
}

pub(super) fn fingerprints(holders: &[Holder]) -> Json {
    holders.iter().map(|holder| holder.fingerprint.as_str()).collect()
}

/// Warns if a recipient gets several shares. Vault accepts a recipient twice, and some teams want
/// it, so it is not refused.
pub(super) fn warn_of_repeats(ceremony: &Json) {
    for warning in repeated_recipients(ceremony) {
        print_stderr(&warning);
    }
}

/// Lists the named holders of new shares. Only those whose share the cluster cannot keep get a copy.
pub(super) fn show_named(out: Output, answer: &Json) -> Result<(), Failure> {
    for (at, holder) in elements(&answer["holders"]).iter().enumerate() {
        let name = one_line(&plain_text(&holder["name"]));
        let fingerprint = grouped(&plain_text(&holder["fingerprint"]));
        out.done(&format!("Key holder {fingerprint}  {name}"))?;
        if holder["needs_copy"] == true {
            let share = plain_text(&answer["keys_base64"][at]);
            out.done(&format!("  Send {name} this share, for `base64 -d | gpg -d`: {share}"))?;
        }
    }
    Ok(())
}
