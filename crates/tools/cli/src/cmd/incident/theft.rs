//! `holdfast incident theft`: lists what predates a theft of the whole state, and replaces it where Holdfast can.

use crate::cli::EXIT_FOUND;
use crate::failure::Failure;
use crate::input;
use crate::output::{plain_text, print_stderr};
use crate::response::{data_of, typed};
use crate::session::Session;
use clap::{Subcommand, ValueEnum};
use futures::StreamExt as _;
use holdfast_client::Request;
use holdfast_wire::theft::{Remedy, StolenItem, StolenItems, StolenKind, TheftStage, TheftStatus};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

const ROUTE: &str = "sys/incident/theft";
/// Number of requests at the same time.
const AT_ONCE: usize = 8;
/// Number of rounds in a row in which a kind's count may stay the same. An account with a canary and a second password needs
/// several rotations.
const IDLE_ROUNDS_MAX: usize = 6;
/// Number of rows that an overview shows of each kind.
const ROWS_MAX: usize = 10;

#[derive(Subcommand)]
pub(crate) enum Theft {
    /// Count all keys, passwords and secret IDs that exist now as stolen.
    ///
    /// Tokens and leases count as stolen until `replace tokens` begins, and all other secrets until it has ended.
    Open,
    /// List what is still stolen, in all namespaces. Exits with 3 if there is anything.
    List {
        /// Show only this kind, such as `secrets`, and up to 10,000 of it.
        #[arg(long, value_parser = parse_kind)]
        kind: Option<StolenKind>,
    },
    /// Replace or revoke everything stolen of some kinds, after a preview. Run it again after a failure.
    Replace {
        /// The kinds. They are replaced in the order of this list.
        #[arg(required = true, value_enum, value_name = "KIND")]
        kinds: Vec<Replaceable>,
        /// Only show the preview.
        #[arg(long)]
        dry_run: bool,
        /// Skip the confirmation prompt.
        #[arg(long)]
        yes: bool,
    },
    /// Stop tracking the theft.
    Close {
        /// Close it although something is still stolen.
        #[arg(long)]
        force: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Replaceable {
    /// Set random passwords that nobody knows. The users need new ones from an administrator.
    Passwords,
    /// Destroy them. An application cannot log in until it has a new secret ID.
    SecretIds,
    /// Revoke them with their leases, except your own. Agents log in again.
    Tokens,
    /// Revoke them, and remove their accounts. Agents get new ones.
    Leases,
    /// Rotate the root credentials of mounts. Only Holdfast knows the new ones.
    Connections,
    /// Rotate static roles and rotated KV secrets.
    StaticRoles,
    /// Add a version to each key. Earlier ones still decrypt.
    TransitKeys,
    /// Rotate them twice. The identity tokens that they signed become invalid.
    OidcKeys,
    /// Purge those that hold stolen logins or keys, but nothing that other systems accept. Their data is lost.
    DeletedMounts,
}

impl Replaceable {
    fn kind(self) -> StolenKind {
        let value = self.to_possible_value().expect("no value is skipped");
        parse_kind(value.get_name()).expect("each has the name of its kind")
    }

    fn effect(self) -> String {
        let value = self.to_possible_value().expect("no value is skipped");
        value.get_help().map(ToString::to_string).unwrap_or_default()
    }
}

fn parse_kind(text: &str) -> Result<StolenKind, String> {
    serde_json::from_value(text.into()).map_err(|error| error.to_string())
}

fn name(kind: StolenKind) -> String {
    plain_text(&json!(kind))
}

/// What to do about those that Holdfast cannot replace.
const fn advice(kind: StolenKind) -> &'static str {
    match kind {
        StolenKind::MfaKeys => "Delete each with `holdfast mfa remove`, and enroll again",
        StolenKind::Devices => "Enroll the devices at a new mount, and disable this one",
        StolenKind::Connections => {
            "Create a new credential in the other system, configure it here, and revoke the old one"
        }
        StolenKind::TransitVersions => "Rewrap the data, and raise min_decryption_version",
        StolenKind::CaKeys => {
            "Create a new CA, remove the old one from every trust store, and delete its key"
        }
        StolenKind::OidcClients => "Create a new client, and delete this one",
        StolenKind::TotpKeys => "Enroll again, and replace the key",
        StolenKind::Secrets => "Change each value in its own system, and write the new one",
        _ => "See the note of each",
    }
}

impl Theft {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let session = &session.in_root_namespace()?;
        match self {
            Self::Open => {
                begin(session, TheftStage::Logins).await?;
                show(session, &status(session, None).await?, ROWS_MAX)
            }
            Self::List { kind } => {
                let status = status(session, kind).await?;
                show(session, &status, kind.map_or(ROWS_MAX, |_| usize::MAX))?;
                match status.left.is_empty() {
                    true => Ok(()),
                    false => Err(Failure::new(EXIT_FOUND, "")),
                }
            }
            Self::Replace { kinds, dry_run, yes } => {
                replace(session, &kinds.into_iter().collect(), dry_run, yes).await
            }
            Self::Close { force } => {
                if !force && let left @ 1.. = total(&status(session, None).await?) {
                    return Err(Failure::local(format!(
                        "{left} still count as stolen; `holdfast incident theft list` shows them. If you know that they are safe, pass --force"
                    )));
                }
                session.call(Request::delete(ROUTE)).await?;
                session.out.done("Closed. Next: save a snapshot, and revoke your own token.")
            }
        }
    }
}

fn total(status: &TheftStatus) -> usize {
    status.left.values().map(|left| left.count).sum()
}

async fn begin(session: &Session, stage: TheftStage) -> Result<(), Failure> {
    let request = Request::post(ROUTE, json!({ "stage": stage }));
    session.call(request).await.map(drop)
}

async fn status(session: &Session, kind: Option<StolenKind>) -> Result<TheftStatus, Failure> {
    let mut request = Request::get(ROUTE);
    match kind {
        Some(kind) => request = request.query("kind", name(kind)),
        None => print_stderr("Examining all namespaces."),
    }
    typed(ROUTE, &data_of(&session.call(request).await?))
}

async fn left_of(session: &Session, kind: StolenKind) -> Result<StolenItems, Failure> {
    Ok(status(session, Some(kind)).await?.left.remove(&kind).unwrap_or_default())
}

fn show_items<'a>(
    session: &Session,
    items: impl Iterator<Item = &'a StolenItem>,
    count: usize,
) -> Result<(), Failure> {
    let mut shown = 0;
    for item in items {
        session.out.line(format!("  {}  {}", item.path, item.note).trim_end())?;
        shown += 1;
    }
    match count.saturating_sub(shown) {
        0 => Ok(()),
        more => session.out.line(&format!("  and {more} more")),
    }
}

fn show(session: &Session, status: &TheftStatus, rows_max: usize) -> Result<(), Failure> {
    if session.out.is_json() {
        return session.out.json(&json!(status));
    }
    for (kind, left) in &status.left {
        for (is_manual, count) in [(false, left.count - left.manual), (true, left.manual)] {
            let how = match is_manual {
                _ if count == 0 => continue,
                true => advice(*kind).to_owned(),
                false => format!("Run `holdfast incident theft replace {}`", name(*kind)),
            };
            session.out.line(&format!("{}: {count}. {how}.", name(*kind)))?;
            let items = left.items.iter().filter(|item| item.remedy.is_none() == is_manual);
            show_items(session, items.take(rows_max), count)?;
        }
    }
    if status.left.is_empty() {
        session.out.line("Nothing that was examined is still stolen.")?;
    } else if !status.cut_offs.contains_key(&TheftStage::Secrets) {
        session.out.line("\nKeep this order. Until `replace tokens` has ended, new tokens and new secrets count as stolen too.")?;
    }
    session.out.line(&format!("\nNot examined: {}.", status.not_examined.join("; ")))
}

/// Begins the stages up to this one. Fails if something is left with which the thief gets the next stage's secrets again.
async fn advance(session: &Session, begun: &mut TheftStage, to: TheftStage) -> Result<(), Failure> {
    let steps: [(_, &[_]); 2] = [
        (TheftStage::Tokens, &[StolenKind::Passwords, StolenKind::SecretIds]),
        (TheftStage::Secrets, &[StolenKind::Tokens]),
    ];
    for (stage, first) in steps {
        if stage <= *begun || stage > to {
            continue;
        }
        for kind in first {
            if let count @ 1.. = left_of(session, *kind).await?.count {
                let kind = name(*kind);
                return Err(Failure::local(format!(
                    "the thief still has {kind} ({count}), and would get access again. Replace those first: `holdfast incident theft list --kind {kind}`"
                )));
            }
        }
        begin(session, stage).await?;
        *begun = stage;
    }
    Ok(())
}

async fn preview(
    session: &Session,
    kinds: &BTreeSet<Replaceable>,
    dry_run: bool,
) -> Result<TheftStatus, Failure> {
    let mut preview = status(session, None).await?;
    preview.left.retain(|kind, _| kinds.iter().any(|wanted| wanted.kind() == *kind));
    // A purge cannot be undone, so the preview names them all.
    if let Some(left) = preview.left.get_mut(&StolenKind::DeletedMounts) {
        *left = left_of(session, StolenKind::DeletedMounts).await?;
    }
    if !session.out.is_json() {
        for wanted in kinds {
            let left = preview.left.get(&wanted.kind()).cloned().unwrap_or_default();
            let count = left.count - left.manual;
            session.out.line(&format!("{}: {count}. {}.", name(wanted.kind()), wanted.effect()))?;
            let rows = if *wanted == Replaceable::DeletedMounts { count } else { ROWS_MAX };
            show_items(
                session,
                left.items.iter().filter(|item| item.remedy.is_some()).take(rows),
                count,
            )?;
        }
    } else if dry_run {
        session.out.json(&json!(preview))?;
    }
    Ok(preview)
}

async fn replace(
    session: &Session,
    kinds: &BTreeSet<Replaceable>,
    dry_run: bool,
    yes: bool,
) -> Result<(), Failure> {
    let mut preview = preview(session, kinds, dry_run).await?;
    if dry_run {
        return Ok(());
    }
    input::confirm("Proceed?", yes)?;
    let purged = preview.left.remove(&StolenKind::DeletedMounts).unwrap_or_default().items;
    let mut begun = preview.cut_offs.into_keys().max().unwrap_or(TheftStage::Logins);
    let (mut results, mut failed) = (BTreeMap::new(), BTreeMap::new());
    for kind in kinds.iter().map(|wanted| wanted.kind()) {
        if let Err(failure) = advance(session, &mut begun, kind.stage()).await {
            failed.insert(name(kind), failure.first_line());
            break;
        }
        let (before, left) = replace_kind(session, kind, &purged, &mut failed).await?;
        let done = before.saturating_sub(left.count);
        session.out.done(&match left.manual {
            0 => format!("{}: {done} done, {} left.", name(kind), left.count),
            manual => format!(
                "{}: {done} done, {} left, of which you must replace {manual} yourself.",
                name(kind),
                left.count
            ),
        })?;
        results.insert(kind, json!({ "done": done, "left": left.count }));
        if kind == StolenKind::Tokens && left.count == 0 {
            advance(session, &mut begun, TheftStage::Secrets).await?;
        }
        if left.count > left.manual {
            failed
                .insert(name(kind), format!("{} could not be replaced", left.count - left.manual));
        }
    }
    if session.out.is_json() {
        session.out.json(&json!({ "kinds": results, "failed": failed }))?;
    }
    if !failed.is_empty() {
        let lines: String = failed.iter().map(|(path, why)| format!("\n  {path}: {why}")).collect();
        return Err(Failure::local(format!(
            "not done:{lines}\nFix the cause, and run the command again."
        )));
    }
    session.out.done("Next: holdfast incident theft list")
}

/// Returns the number before, and what is left. Only the server's list decides what is done.
async fn replace_kind(
    session: &Session,
    kind: StolenKind,
    previewed: &[StolenItem],
    failed: &mut BTreeMap<String, String>,
) -> Result<(usize, StolenItems), Failure> {
    let mut left = left_of(session, kind).await?;
    let (before, mut idle, mut errors) = (left.count, 0, BTreeMap::new());
    let id = |item: &StolenItem| {
        (item.path.clone(), item.remedy.as_ref().map(|remedy| remedy.fields.to_string()))
    };
    while idle < IDLE_ROUNDS_MAX {
        let items =
            left.items.iter().filter(|item| !errors.contains_key(&id(item))).filter(|item| {
                kind != StolenKind::DeletedMounts
                    || previewed.iter().any(|shown| id(shown) == id(item))
            });
        let work: Vec<_> = items.filter_map(|item| Some((item, item.remedy.as_ref()?))).collect();
        if work.is_empty() {
            break;
        }
        print_stderr(&format!("{}: {} to go.", name(kind), left.count - left.manual));
        let sent = work
            .into_iter()
            .map(|(item, remedy)| async move { (item, send(session, kind, remedy).await) });
        let sent: Vec<_> = futures::stream::iter(sent).buffer_unordered(AT_ONCE).collect().await;
        errors.extend(
            sent.into_iter()
                .filter_map(|(item, result)| Some((id(item), result.err()?.first_line()))),
        );
        let now = left_of(session, kind).await?;
        idle = if now.count < left.count { 0 } else { idle + 1 };
        left = now;
    }
    let remaining =
        left.items.iter().filter_map(|item| Some((item.path.clone(), errors.remove(&id(item))?)));
    failed.extend(remaining.take(ROWS_MAX));
    Ok((before, left))
}

async fn send(session: &Session, kind: StolenKind, remedy: &Remedy) -> Result<(), Failure> {
    let mut fields = remedy.fields.clone();
    if kind == StolenKind::Passwords {
        let mut random = [0; 32];
        getrandom::fill(&mut random)
            .map_err(|error| Failure::local(format!("cannot get random numbers: {error}")))?;
        fields["password"] = hex::encode(random).into();
    }
    let request = match remedy.is_deletion {
        true => Request::delete(&remedy.path).query("id", plain_text(&fields["id"])),
        false => Request::post(&remedy.path, fields),
    };
    match session.client.call(request).await {
        Ok(response) if response.is_wrapped() => Err(Failure::local("it waits for approval")),
        Ok(_) => Ok(()),
        Err(error) => Err(session.failure(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaceable_kinds_are_in_the_order_of_the_servers() {
        let kinds = Replaceable::value_variants().iter().map(|one| one.kind());
        assert!(kinds.is_sorted());
    }
}
