//! Ensures that a share approves only what its holder has typed and seen.
//!
//! A command shows the ceremony, compares its flags with it, and only then asks for the share, which
//! it sends with that ceremony's nonce. Ceremonies have the form that `sys/ceremonies` gives them.

use super::describe::{explain, fingerprint, title};
use super::join::{STATE, of_kind};
use crate::cli::EXIT_REFUSED;
use crate::failure::Failure;
use crate::input;
use crate::output::{one_line, plain_text, print_stderr};
use crate::response::elements;
use crate::session::Session;
use holdfast_client::Request;
use serde_json::{Value as Json, json};
use std::io::IsTerminal as _;
use std::time::Duration;
use zeroize::Zeroizing;

/// How often, and at which interval, a node is asked again that does not know a nonce yet.
pub(super) const LAG_RETRIES: usize = 5;
pub(super) const LAG_INTERVAL: Duration = Duration::from_millis(200);

/// The flags that the holder has typed, each with the parameter of the ceremony and its value.
#[derive(Default)]
pub(crate) struct TypedFlags(Vec<(&'static str, &'static str, Json)>);

impl TypedFlags {
    pub(crate) fn with(
        mut self,
        flag: &'static str,
        parameter: &'static str,
        value: Option<impl Into<Json>>,
    ) -> Self {
        self.0.extend(value.map(|value| (flag, parameter, value.into())));
        self
    }

    /// Refuses flags that differ from the pending ceremony, or that it has no parameter for.
    pub(crate) fn check(&self, pending: &Json) -> Result<(), Failure> {
        let differing: Vec<&str> = self
            .0
            .iter()
            .filter(|(_, name, typed)| {
                let actual = pending["ceremony"].get(name);
                unordered(typed) != unordered(actual.unwrap_or(&pending[format!("new_{name}")]))
            })
            .map(|(flag, ..)| *flag)
            .collect();
        if differing.is_empty() {
            return Ok(());
        }
        let flags = differing.join(", ");
        let text = format!(
            "the pending ceremony does not match {flags}, so nothing was sent. If you do not agree with it, cancel it with --cancel and start another one. A named holder starts their own with --init --key"
        );
        Err(Failure::new(EXIT_REFUSED, text))
    }

    /// The ceremony that the flags mean. It can still fail [`Self::check`].
    pub(super) fn pick<'a>(&self, mut found: Vec<&'a Json>) -> Result<Option<&'a Json>, Failure> {
        if found.iter().any(|one| self.check(one).is_ok()) {
            found.retain(|one| self.check(one).is_ok());
        }
        // A holder can copy the operator's proposal, and cancel the copy later.
        let is_operators = |one: &&Json| one["by_holder"] == false && self.check(one).is_ok();
        if self.0.iter().any(|(_, name, _)| *name == "recipients") && found.iter().any(is_operators)
        {
            found.retain(is_operators);
        }
        if found.len() < 2 {
            return Ok(found.pop());
        }
        Err(Failure::local(format!(
            "several ceremonies are pending; choose one by adding its flag:{}",
            choices(&found)
        )))
    }

    /// Whether the flags name other recipients than the proposals of named holders, which block nobody.
    /// A difference from an operator's ceremony is more likely a mistake.
    pub(super) fn is_new_proposal(&self, state: &Json, found: &[&Json]) -> bool {
        let recipients = Self(
            self.0
                .iter()
                .filter(|(_, name, value)| name.starts_with("recipient") && !value.is_null())
                .cloned()
                .collect(),
        );
        state["proposals"] == true
            && self.0.iter().all(|(_, name, _)| *name != "id")
            && found.iter().all(|one| one["by_holder"] == true && recipients.check(one).is_err())
    }

    /// Like [`status`], which shows only one of several proposals.
    pub(crate) async fn status(
        &self,
        session: &Session,
        path: &str,
        nonce: Option<&str>,
        is_candidate: impl Fn(&Json) -> bool,
        may_start: bool,
    ) -> Result<Json, Failure> {
        if session.prints_curl() {
            return status(session, path, nonce).await;
        }
        let state = session.get(STATE).await.unwrap_or_default();
        let mut found = of_kind(&state, None);
        found.retain(|one| is_candidate(one));
        let nonce = nonce.filter(|nonce| !nonce.is_empty());
        if may_start && nonce.is_none() && self.is_new_proposal(&state, &found) {
            return Ok(
                json!({ "started": false, "required": session.get(path).await?["required"] }),
            );
        }
        found.retain(|one| {
            state["proposals"] == true && nonce.is_none_or(|nonce| one["ceremony"]["id"] == nonce)
        });
        match self.pick(found)? {
            Some(one) => Ok(json!({ "started": true, "nonce": one["ceremony"]["id"] })),
            None => status(session, path, nonce).await,
        }
    }

    /// For modes that send no share. Scripts for Vault pass such flags, so they are not refused.
    pub(crate) fn warn_unused(&self, mode: &str) {
        for (flag, ..) in &self.0 {
            print_stderr(&format!("warning: {flag} has no effect with {mode}"));
        }
    }

    /// Shows a pending ceremony, or the one that the share starts, and then asks for the share.
    pub(crate) async fn share_for(
        &self,
        session: &Session,
        pending: &Json,
        given: Option<&str>,
    ) -> Result<Zeroizing<String>, Failure> {
        if is_scripted(session, given) && self.check(pending).is_ok() {
            return input::secret(given, "Share (hidden): ");
        }
        name_cluster(session, given).await?;
        let ceremony = &pending["ceremony"];
        // Scripts parse standard output.
        print_stderr(&format!("{}\n{}", title(&ceremony["kind"]), explain(pending)));
        if ceremony["id"].is_null() {
            print_stderr("Your share starts this ceremony.");
        } else {
            print_stderr(&format!(
                "Fingerprint of this pending ceremony: {}",
                fingerprint(ceremony)
            ));
        }
        self.check(pending)?;
        input::secret(given, "Share (hidden): ")
    }

    /// Cancels a ceremony with a token that has `sudo`, or else with a share, unless it was replaced during the prompt.
    pub(crate) async fn cancel(
        &self,
        session: &Session,
        path: &str,
        pending: Option<&Json>,
        given: Option<&str>,
    ) -> Result<(), Failure> {
        // Only then does the server compare the nonce.
        let has_proposals = session.get(STATE).await.is_ok_and(|state| state["proposals"] == true);
        let mut body = json!({});
        if let Some(pending) = pending.filter(|_| has_proposals) {
            body["nonce"] = pending["ceremony"]["id"].clone();
        }
        if given.is_none() && pending.is_none_or(|pending| self.check(pending).is_ok()) {
            match session.client.call(Request::delete(path).with_body(body.clone())).await {
                Err(error) if error.status() == Some(403) => {}
                answer => return session.accept(answer?).map(drop),
            }
        }
        let share = if let Some(pending) = pending {
            if !is_scripted(session, given) {
                print_stderr("Your share cancels this ceremony:");
            }
            let share = self.share_for(session, pending, given).await?;
            if !has_proposals {
                status(session, path, pending["ceremony"]["id"].as_str()).await?;
            }
            share
        } else {
            // The node may only lag behind, and then the holder must not be told that it is canceled.
            self.warn_unused("--cancel");
            input::secret(given, "Share (hidden): ")?
        };
        body["key"] = share.as_str().into();
        session.call(Request::delete(path).with_body(body)).await.map(drop)
    }
}

/// One line for each ceremony, with the flag that chooses it.
fn choices(found: &[&Json]) -> String {
    let line = |one: &&Json| {
        let ceremony = &one["ceremony"];
        let flag = match ceremony["id"].as_str() {
            Some(id) => format!("--nonce {id}"),
            None => format!("--kind {}", plain_text(&ceremony["kind"])),
        };
        let by = one["proposed_by"]
            .as_str()
            .or((one["by_holder"] == true).then_some("a key holder"))
            .map_or_else(String::new, |name| format!(", proposed by {name}"));
        one_line(&format!("{flag}  {}{by} ({})", title(&ceremony["kind"]), fingerprint(ceremony)))
    };
    found.iter().flat_map(|one| ["\n  ".to_owned(), line(one)]).collect()
}

/// Lists all pending ceremonies if Vault's status cannot show them. Returns whether that status has nothing to add.
pub(crate) async fn list_several(session: &Session, status: &Json) -> Result<bool, Failure> {
    if session.out.is_json() || session.is_vault() {
        return Ok(false);
    }
    let state = session.get(STATE).await.unwrap_or_default();
    let all = of_kind(&state, None);
    if all.len() < 2 || state["proposals"] != true {
        return Ok(false);
    }
    session.out.line(&format!("Pending, for `holdfast ceremony`:{}", choices(&all)))?;
    Ok(status["started"] == true && status["nonce"] == "")
}

/// Tells the holder which cluster gets the share, before it is asked for.
pub(crate) async fn name_cluster(session: &Session, given: Option<&str>) -> Result<(), Failure> {
    if is_scripted(session, given) || session.prints_curl() {
        return Ok(());
    }
    let seal = session.get("sys/seal-status").await?;
    if let (Some(name), Some(id)) = (seal["cluster_name"].as_str(), seal["cluster_id"].as_str()) {
        print_stderr(&one_line(&format!("Cluster {name} ({id})")));
    }
    if let Some(warning) = seal["clock_warning"].as_str() {
        print_stderr(&one_line(warning));
    }
    Ok(())
}

/// Whether a program supplies the share and wants JSON. It may read both output streams as one.
fn is_scripted(session: &Session, given: Option<&str>) -> bool {
    let prompts = given.is_none_or(|share| share == "-" && std::io::stdin().is_terminal());
    session.out.is_json() && !prompts
}

/// The order of recipients does not matter.
fn unordered(value: &Json) -> Json {
    let mut value = value.clone();
    if let Some(items) = value.as_array_mut() {
        items.sort_by_key(plain_text);
    }
    value
}

/// Reads the status of a ceremony, which must have this nonce. A node answers from its own state,
/// which can lag behind that of the node that started the ceremony.
async fn status(session: &Session, path: &str, nonce: Option<&str>) -> Result<Json, Failure> {
    let Some(nonce) = nonce.filter(|nonce| !nonce.is_empty()) else {
        return session.get(path).await;
    };
    let mut status = session.get(path).await;
    for _ in 0..LAG_RETRIES {
        match &status {
            Ok(status) if status["nonce"] == nonce => break,
            Err(failure) if failure.code != EXIT_REFUSED => break,
            _ => tokio::time::sleep(LAG_INTERVAL).await,
        }
        status = session.get(path).await;
    }
    let text = "the ceremony with this nonce is not pending, so nothing was sent; see --status";
    Some(status?)
        .filter(|status| status["nonce"] == nonce)
        .ok_or_else(|| Failure::new(EXIT_REFUSED, text))
}

/// Adds what Vault's status of a ceremony lacks, such as the TTL. Other servers cannot tell it.
pub(crate) async fn completed(session: &Session, pending: Json) -> Json {
    let state = session.get(STATE).await.unwrap_or_default();
    let is_same = |one: &&Json| one["ceremony"]["id"] == pending["ceremony"]["id"];
    elements(&state["pending"]).iter().find(is_same).cloned().unwrap_or(pending)
}
