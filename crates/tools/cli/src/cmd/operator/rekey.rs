//! `holdfast operator rekey`.

use super::shamir::{Shamir, fingerprints, show_named, warn_of_repeats};
use super::share_number;
use crate::cli::EXIT_REFUSED;
use crate::cmd::ceremony::consent::{self, TypedFlags};
use crate::cmd::ceremony::{
    channel::HolderChannel,
    custody,
    describe::explain,
    link,
    named_holder::{HolderVerb, KeyFlags},
};
use crate::failure::Failure;
use crate::output::{plain_text, print_stderr};
use crate::recipient::Holder;
use crate::response::elements;
use crate::session::Session;
use crate::vault;
use clap::Args;
use holdfast_client::Request;
use serde_json::{Map, Value as Json, json};

/// Generate new Shamir key shares, for example when key holders change.
///
/// A threshold of the current holders run this command with their shares. The first sets --shares,
/// --threshold and --recipient, and the last receives the new shares. Each new holder then runs it
/// with --verify. The current shares stay valid until all new shares are verified.
///
/// With --holder, a token with `sudo` is enough to start, and the threshold stays unless you set it.
/// With --key, the named holders stay unless you set others.
///
/// The rekey is shown before the prompt. Flags that differ from a pending one are refused, but
/// beside a named holder's proposal, other people in --holder start another one.
#[derive(Args)]
pub(crate) struct Rekey {
    /// Key share, or `-` for standard input. Prompted for if omitted.
    #[arg(conflicts_with = "key")]
    share: Option<String>,
    #[command(flatten)]
    holder: KeyFlags,
    #[command(flatten)]
    shamir: Shamir,
    /// Keep all named key holders but this one, and add those of --holder.
    #[arg(long, value_name = "NAME", requires = "named", conflicts_with_all = ["recipients", "pgp_keys"])]
    replace: Option<String>,
    /// Verify your new share.
    #[arg(long)]
    verify: bool,
    /// Only show the progress.
    #[arg(long, conflicts_with_all = ["share", "verify", "cancel"])]
    status: bool,
    /// Cancel the rekey and keep the current shares. Requires a token with `sudo` or a key share. A named
    /// holder can cancel only their own proposal, until it is approved.
    #[arg(long, conflicts_with = "verify")]
    cancel: bool,
    /// Start the rekey with a token that has `sudo`, without submitting a share. The new shares
    /// then need verification only if --verify is set. With --key, start your own proposal beside the pending ones.
    #[arg(long, conflicts_with_all = ["share", "status", "cancel"])]
    init: bool,
    /// Back up the encrypted shares at sys/rekey/backup.
    #[arg(long, hide = true)]
    backup: bool,
    /// Submit the share only to the rekey or verification with this nonce.
    #[arg(long, value_name = "NONCE")]
    nonce: Option<String>,
    /// For compatibility with Vault: the key shares are also the recovery keys.
    #[arg(long, hide = true, value_parser = ["barrier", "recovery"])]
    target: Option<String>,
}

const INIT: &str = "sys/rekey/init";
const VERIFY: &str = "sys/rekey/verify";
const TWO_SETS: &str = "The last rekey has created new shares, and both sets are valid. Submit each new share with --verify to retire the previous ones, or rekey with the previous shares to discard the new ones.";

impl Rekey {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let (mut body, holders) = self.shamir.request()?;
        let is_named = !self.shamir.named.is_empty();
        body["require_verification"] =
            (self.verify || !self.init || is_named || self.holder.key.is_some()).into();
        body["backup"] = self.backup.into();
        let mut typed = self.shamir.typed(if is_named { &[] } else { &holders });
        typed = typed.with("--backup", "backup", self.backup.then_some(true));
        let mut plan = json!({ "ceremony": {
            "kind": "rekey", "shares": body["secret_shares"], "threshold": body["secret_threshold"],
            "recipients": fingerprints(&holders), "backup": self.backup, "verify": true,
        } });
        if let Some(key) = self.holder.key.as_ref().filter(|_| !self.status) {
            let channel = HolderChannel::open(session, key).await?;
            let list = &channel.status["holders"];
            if is_named || (holders.is_empty() && self.shamir.shares.is_none()) {
                typed = self.name_holders(&holders, list, typed, &mut plan, &mut body)?;
            }
            plan["required"] = list["threshold"].clone();
            let has_rekey = elements(&channel.status["pending"])
                .iter()
                .any(|one| one["ceremony"]["kind"] == "rekey");
            let verifies =
                self.verify && !self.init || self.cancel && list["next"].is_array() && !has_rekey;
            let kind = if verifies { "verify-shares" } else { "rekey" };
            let mut intent = self.holder.intent(Some(kind), self.cancel);
            intent.typed = typed.with("--nonce", "id", self.nonce);
            if self.init {
                intent.verb = HolderVerb::Start;
            }
            intent.start = (!verifies).then_some((plan, body));
            return intent.run(channel).await;
        }
        let given = self.share.as_deref();
        if is_named && !self.status {
            let (list, read) = custody::fetch(session, given).await?;
            typed = self.name_holders(&holders, &list, typed, &mut plan, &mut body)?;
            if let Some(sent) = read {
                // This share has been sent, though only to read the list.
                let correct = |text: &str| text.replace("nothing was sent", "nothing was approved");
                let done = self.submit(session, Some(&sent), typed, plan, body).await;
                return done.map_err(|failure| failure.map_text(correct));
            }
        }
        self.submit(session, given, typed, plan, body).await
    }

    /// As the server's `replace`: those whom a threshold has last approved, and no earlier successor of the same person.
    fn staying<'a>(&self, list: &'a Json) -> Vec<&'a Json> {
        let intended = if list["next"][0]["name"].is_string() { "next" } else { "holders" };
        let is_in =
            |set: &str, name: &Json| elements(&list[set]).iter().any(|one| one["name"] == *name);
        let leaves = json!(self.replace);
        elements(&list[intended])
            .iter()
            .filter(|one| {
                leaves.is_null()
                    || one["name"] != leaves
                        && (is_in(intended, &leaves) || is_in("holders", &one["name"]))
            })
            .collect()
    }

    /// Completes the plan, the request and the flags to compare from the `list` of current holders.
    fn name_holders(
        &self,
        given: &[Holder],
        list: &Json,
        typed: TypedFlags,
        plan: &mut Json,
        body: &mut Json,
    ) -> Result<TypedFlags, Failure> {
        let (current, staying) = (elements(&list["holders"]), self.staying(list));
        let find = |flag: &str, name: &str| {
            let found =
                elements(&list["next"]).iter().chain(current).find(|one| one["name"] == name);
            let text = format!("{flag} has a name that `holdfast ceremony holders` does not list");
            found.map(|one| plain_text(&one["fingerprint"])).ok_or(Failure::local(text))
        };
        let (mut names, mut lines) = (Map::new(), Vec::new());
        let leaves = self.replace.as_ref().map(|name| find("--replace", name)).transpose()?;
        let keeps = leaves.is_some() || given.is_empty();
        for one in staying.iter().filter(|_| keeps) {
            names.insert(plain_text(&one["fingerprint"]), one["name"].clone());
            lines.push(one["name"].clone());
        }
        for one in given {
            let own = Some(one.fingerprint.clone())
                .filter(|own| !own.is_empty())
                .map_or_else(|| find("--holder", &one.key), Ok)?;
            if leaves.as_ref() == Some(&own) {
                print_stderr("warning: --holder has the same keys as the holder that it replaces");
            }
            names.insert(own, one.name().into());
            lines.push(one.key.as_str().into());
        }
        let usual = list.get("intended_threshold").unwrap_or(&list["threshold"]);
        let shares = self.shamir.shares.map_or(lines.len(), usize::from);
        let threshold = self.shamir.threshold.map_or(usual.clone(), Json::from);
        if threshold.as_u64() > Some(shares as u64) {
            let text = format!(
                "the threshold is {threshold}, but --holder lists {shares}: list everybody who stays too, as --holder NAME"
            );
            return Err(Failure::local(text));
        }
        let recipients: Json = names.keys().cloned().collect();
        (body["secret_shares"], body["secret_threshold"]) = (shares.into(), threshold.clone());
        body["holders"] = lines.into();
        *plan = json!({ "names": names, "current": current, "next": list["next"], "ceremony": {
            "kind": "rekey", "shares": shares, "threshold": threshold, "named": true,
            "recipients": recipients, "backup": self.backup, "verify": true,
        } });
        // The share may have been entered for the list, before the rekey was shown, so the default counts too.
        let is_typed = !given.is_empty();
        let implied = (is_typed && self.shamir.threshold.is_none()).then_some(threshold);
        let flag = leaves.map_or("--holder", |_| "--replace, --holder");
        let typed = typed.with(flag, "recipients", is_typed.then_some(recipients));
        Ok(typed.with("the default of --threshold", "threshold", implied))
    }

    async fn status(
        &self,
        session: &Session,
        typed: &TypedFlags,
        has_share: bool,
    ) -> Result<Json, Failure> {
        let (path, kinds): (_, &[&str]) = match (self.verify, self.cancel) {
            (true, _) => (VERIFY, &[]),
            (_, true) => (INIT, &["rekey", "verify-shares"]),
            _ => (INIT, &["rekey"]),
        };
        let may_start = !self.verify && !self.cancel;
        // An operator never joins a holder's proposal, which that holder could cancel.
        let is_operator = may_start && !has_share && !self.shamir.named.is_empty();
        let is_candidate = |one: &Json| {
            kinds.iter().any(|kind| one["ceremony"]["kind"] == *kind)
                && !(is_operator && one["by_holder"] == true)
        };
        typed.status(session, path, self.nonce.as_deref(), is_candidate, may_start).await
    }

    async fn submit(
        &self,
        session: &Session,
        given: Option<&str>,
        typed: TypedFlags,
        mut plan: Json,
        mut body: Json,
    ) -> Result<(), Failure> {
        let nonce = self.nonce.as_deref();
        if self.init {
            TypedFlags::default().with("--nonce", "id", nonce).warn_unused("--init");
            warn_of_repeats(&plan["ceremony"]);
            return send(session, Request::post(INIT, body)).await;
        }
        if self.cancel && given.is_none() && session.is_vault() {
            typed.with("--nonce", "id", nonce).warn_unused("--cancel");
            let body = json!({ "nonce": nonce.unwrap_or_default() });
            session.call(Request::delete(INIT).with_body(body)).await?;
            return session.out.success("", "Canceled rekeying (if it was started)");
        }
        if self.status {
            typed.with("--nonce", "id", nonce).warn_unused("--status");
            return show_progress(session, &session.get(INIT).await?).await;
        }
        let status = self.status(session, &typed, given.is_some()).await?;
        let is_verifying =
            self.verify || status["verification_nonce"].as_str().is_some_and(|id| !id.is_empty());
        let mut pending = consent::completed(session, described(&status, is_verifying)).await;
        pending["names"] = plan["names"].clone();
        let is_started = status["started"] == true;
        if self.cancel {
            // The server keeps both sets, because the holders may have destroyed either.
            if !is_started && has_two_sets(session).await? {
                return Err(Failure::new(
                    EXIT_REFUSED,
                    format!("nothing was canceled. {TWO_SETS}"),
                ));
            }
            typed.cancel(session, INIT, is_started.then_some(&pending), given).await?;
            return session.out.done("Canceled. The current shares stay valid.");
        }
        if self.verify {
            let share = typed.share_for(session, &pending, given).await?;
            return verify(session, &status["nonce"], &share).await;
        }
        if is_verifying {
            let text = "the new shares of a rekey wait for verification; use --verify or --cancel";
            return Err(Failure::new(EXIT_REFUSED, text));
        }
        if is_started {
            let share = typed.share_for(session, &pending, given).await?;
            return contribute(session, &status["nonce"], &share).await;
        }
        if nonce.is_some() {
            return Err(Failure::new(EXIT_REFUSED, "no rekey is in progress"));
        }
        plan["required"] = status["required"].clone();
        if given.is_some() || self.shamir.named.is_empty() {
            body["key"] = json!(*typed.share_for(session, &plan, given).await?);
        } else {
            session.out.done(&explain(&plan))?;
        }
        send(session, Request::post(INIT, body)).await
    }
}

async fn has_two_sets(session: &Session) -> Result<bool, Failure> {
    Ok(session.get("sys/seal-status").await?["two_share_sets"] == true)
}

/// The ceremony for the status of a rekey or of its verification.
fn described(status: &Json, is_verifying: bool) -> Json {
    let ceremony = if is_verifying {
        json!({ "kind": "verify-shares", "shares": status["n"], "id": status["nonce"] })
    } else {
        json!({
            "kind": "rekey", "shares": status["n"], "threshold": status["t"],
            "recipients": elements(&status["pgp_fingerprints"]), "backup": status["backup"],
            "verify": status["verification_required"], "id": status["nonce"],
        })
    };
    json!({ "ceremony": ceremony, "required": status["required"] })
}

/// Submits a share for the rekey with this nonce.
pub(crate) async fn contribute(
    session: &Session,
    nonce: &Json,
    share: &str,
) -> Result<(), Failure> {
    let body = json!({ "key": share, "nonce": nonce });
    send(session, Request::post("sys/rekey/update", body)).await
}

async fn send(session: &Session, request: Request) -> Result<(), Failure> {
    let starts = request.path() == INIT;
    let answer = session.call(request).await?.body.unwrap_or_default();
    show(session, &answer).await?;
    if starts || answer["complete"] == true {
        link::offer(session, "").await;
    }
    Ok(())
}

pub(crate) async fn show(session: &Session, answer: &Json) -> Result<(), Failure> {
    if session.is_vault() {
        return vault::seal::rekey(session.out, answer);
    }
    if answer["complete"] != true {
        return show_progress(session, answer).await;
    }
    if session.out.is_json() {
        return session.out.json(answer);
    }
    if elements(&answer["holders"]).is_empty() {
        return show_shares(session, answer);
    }
    show_named(session.out, answer)?;
    session.out.line("\nNext: each of them verifies the new share with `holdfast ceremony` or in the browser. Until all have, the current shares stay valid.")
}

/// Shows a new share to the cluster.
pub(crate) async fn verify(session: &Session, nonce: &Json, share: &str) -> Result<(), Failure> {
    let body = json!({ "key": share, "nonce": nonce });
    let request = Request::post(VERIFY, body);
    let answer = session.call(request).await?.body.unwrap_or_default();
    show_verification(session, &answer)
}

fn show_shares(session: &Session, answer: &Json) -> Result<(), Failure> {
    let shares = answer.get("keys_base64").and_then(Json::as_array);
    let fingerprints = answer.get("pgp_fingerprints").and_then(Json::as_array);
    for (at, share) in shares.into_iter().flatten().enumerate() {
        let share = plain_text(share);
        let holder = fingerprints
            .and_then(|all| all.get(at))
            .map(plain_text)
            .map_or_else(String::new, |name| format!(" for {name}, encrypted"));
        session.out.line(&format!("New share{}{holder}: {share}", share_number(&share)))?;
    }
    if answer["verification_required"] != true {
        let text = "\nThese are shown only once: give each to a different person.";
        return session.out.line(text);
    }
    let open = if fingerprints.is_some_and(|all| !all.is_empty()) {
        " decrypts the share (`holdfast ceremony open`) and"
    } else {
        ""
    };
    session.out.line(&format!(
        "\nThese are shown only once: give each to a different person.\nNext: each of them{open} runs `holdfast operator rekey --verify`. Until all have, the current shares stay valid."
    ))
}

async fn show_progress(session: &Session, status: &Json) -> Result<(), Failure> {
    if session.is_vault() {
        return vault::seal::rekey(session.out, status);
    }
    if consent::list_several(session, status).await? {
        return Ok(());
    }
    let has = |name: &str| status.get(name).is_some_and(|value| !value.is_null());
    if has("verification_nonce") {
        let status = session.call(Request::get(VERIFY)).await?.body;
        return show_verification(session, &status.unwrap_or_default());
    }
    if session.out.is_json() {
        return session.out.json(status);
    }
    if status["started"] != true {
        session.out.line("No rekey is in progress.")?;
        if has_two_sets(session).await? {
            session.out.line(TWO_SETS)?;
        }
        return Ok(());
    }
    link::identify(session, &status["nonce"]).await;
    let number = |name: &str| status.get(name).map(plain_text).unwrap_or_default();
    session.out.line(&format!(
        "{} of {} shares. There will be {} new shares, of which {} unseal the cluster.\nNext: other key holders run `holdfast ceremony`.",
        number("progress"),
        number("required"),
        number("n"),
        number("t"),
    ))
}

pub(crate) fn show_verification(session: &Session, status: &Json) -> Result<(), Failure> {
    if session.is_vault() {
        return vault::seal::rekey(session.out, status);
    }
    if session.out.is_json() {
        return session.out.json(status);
    }
    if status["complete"] == true {
        let text = "All new shares are verified. The previous shares are no longer valid.";
        return session.out.line(text);
    }
    let number = |name: &str| status.get(name).map(plain_text).unwrap_or_default();
    let (progress, count) = (number("progress"), number("n"));
    session.out.line(&format!(
        "{progress} of {count} new shares are verified. Until all are, the current shares stay valid.\nNext: other new key holders run `holdfast ceremony`."
    ))
}
