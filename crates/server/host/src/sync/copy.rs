//! Compares the copies of a secret with it, writes and deletes them.

use super::association::{self, Association, RETRY_MS};
use super::destination::{self, Destination};
use super::{names, source};
use data_encoding::HEXLOWER;
use holdfast_connectors::secret_store::{Action, Content, Error, SecretStore};
use holdfast_contract::{
    BoxFuture, Calendar, Lookup, LookupError, Object, Refusal, SysContext, Work,
};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use zeroize::Zeroizing;

/// Maximum number of keys per secret that is synced with the granularity `secret-key`.
const KEYS_MAX: usize = 100;
/// Maximum number of synced copies per secret and destination, including those of removed keys.
const COPIES_MAX: usize = 1000;
/// Maximum time in milliseconds that a sync write may take to reach a destination that reports only
/// modification times, including clock skew. A later write counts as an outside change.
const WRITE_MS_MAX: u64 = 60_000;

/// What is known about a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Status {
    /// Not compared yet.
    #[default]
    Pending,
    Synced,
    /// Somebody else has changed or deleted it.
    Drifted,
    /// There is something else with its name.
    Conflict,
    /// The secret or the key does not exist any more. The copy stays.
    Orphaned,
    Failed,
}

/// A copy of a secret, or of one of its keys. Contains no value, only hashes.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Copy {
    /// The key; empty for the whole secret.
    pub(super) key: String,
    /// Its name at the destination.
    pub(super) name: String,
    /// The mark of what may be replaced. See [`mark`]. At first nothing may.
    known: String,
    /// The hash of the value that was written last.
    written: String,
    /// The hash of the value that is being written, and since when. It may be replaced too. Empty after the write.
    writing: String,
    writing_ms: u64,
    /// The same of the write before, if its result is not known: the secret changed meanwhile.
    written_before: String,
    pub(super) status: Status,
    /// Why it failed; empty otherwise.
    pub(super) error: String,
}

impl Copy {
    /// Whether there may be something at the destination that Holdfast wrote.
    pub(super) const fn may_exist(&self) -> bool {
        !self.known.is_empty() || !self.writing.is_empty()
    }

    /// Whether the destination has confirmed a write.
    pub(super) const fn was_written(&self) -> bool {
        !self.written.is_empty()
    }

    /// Whether Holdfast left it like this.
    fn is_own(&self, calendar: &Calendar, mark: &str) -> bool {
        let is_during_write = || {
            let changed = OffsetDateTime::parse(mark, &Rfc3339).ok();
            let changed_s = changed.and_then(|time| u64::try_from(time.unix_timestamp()).ok());
            changed_s.is_some_and(|s| {
                (s * 1000).abs_diff(calendar.date(self.writing_ms).unix_ms()) <= WRITE_MS_MAX
            })
        };
        let is_written = || !self.writing.is_empty() && (mark == self.writing || is_during_write());
        let is_before = !mark.is_empty() && mark == self.written_before;
        mark == self.known || is_written() || is_before
    }

    /// Sets what is written next. This is committed before the write.
    fn announce(&mut self, mark: String, hash: &str, now_ms: u64) {
        self.known = mark;
        // What is there now may be somebody else's: nothing counts as written until the destination confirms it.
        self.written.clear();
        if self.writing != hash {
            self.written_before = std::mem::replace(&mut self.writing, hash.to_owned());
        }
        self.writing_ms = now_ms;
        self.set(Status::Pending, "");
    }

    /// Whether another request, or the leader, may be writing it now.
    fn is_in_progress(&self, now_ms: u64) -> bool {
        self.status == Status::Pending
            && !self.writing.is_empty()
            && now_ms.abs_diff(self.writing_ms) < WRITE_MS_MAX
    }

    /// Whether the destination has the value with this hash, and it is our copy.
    fn is_current(&self, mark: &str, hash: &str) -> bool {
        mark == hash && self.may_exist()
            || !mark.is_empty() && mark == self.known && self.written == hash
    }

    fn confirm(&mut self, mark: String, hash: &str) {
        self.known = mark;
        hash.clone_into(&mut self.written);
        self.writing.clear();
        self.written_before.clear();
        self.set(Status::Synced, "");
    }

    fn set(&mut self, status: Status, error: &str) {
        self.status = status;
        error.clone_into(&mut self.error);
    }

    /// Somebody else has changed what is there.
    fn keep(&mut self, mark: &str) {
        match (self.may_exist(), mark) {
            (false, _) => self.set(Status::Conflict, "something with this name exists already"),
            (true, "") => self.set(Status::Drifted, "somebody else has deleted the copy"),
            (true, _) => self.set(Status::Drifted, "somebody else has changed the copy"),
        }
    }
}

/// A value to copy.
struct Wanted {
    /// Position of the copy.
    at: usize,
    value: Zeroizing<String>,
    hash: String,
}

fn hash(name: &str, value: &str) -> String {
    let hash = Sha256::new_with_prefix(name).chain_update([0]).chain_update(value);
    HEXLOWER.encode(&hash.finalize())
}

/// Identifies what a destination has: the hash of the value, or the time of the last change if the value cannot be read.
/// Empty if there is nothing.
fn mark(name: &str, content: &Content) -> String {
    match content {
        Content::Absent => String::new(),
        Content::Value(value) => hash(name, value),
        Content::Changed(time) => time.clone(),
    }
}

/// Requests to a destination.
#[derive(Clone, PartialEq)]
struct Ask {
    store: Arc<SecretStore>,
    actions: Vec<(String, Action)>,
}

type Contents = Vec<Result<Content, String>>;

impl Lookup for Ask {
    type Answer = Contents;
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<Contents, LookupError>> {
        Box::pin(async {
            let results = self.store.run(&self.actions).await.into_iter();
            let text = |result: Result<Content, Error>| result.map_err(|why| why.brief());
            Ok(results.map(text).collect())
        })
    }
}

/// What may be replaced by these actions was committed before.
fn ask(
    ctx: &mut SysContext<'_>,
    store: &Arc<SecretStore>,
    actions: Vec<(String, Action)>,
) -> Result<Arc<Contents>, Refusal> {
    if actions.is_empty() {
        return Ok(Arc::default());
    }
    ctx.lookups.changes = true;
    let store = Arc::clone(store);
    ctx.lookup(&Ask { store, actions })
}

fn read(copies: &[&Copy]) -> Vec<(String, Action)> {
    let read = |copy: &&Copy| (copy.name.clone(), Action::Read);
    copies.iter().map(read).collect()
}

/// The names at the destination that belong to copies of other secrets. Nobody may replace these. Is only needed, and complete,
/// while a copy of this secret has not been begun.
fn taken(ctx: &mut SysContext<'_>, own: &Association) -> Result<BTreeSet<String>, Refusal> {
    if own.copies.iter().all(Copy::may_exist) {
        return Ok(BTreeSet::new());
    }
    let mut others = association::of_destination(ctx, &own.id())?;
    others.retain(|other| other.secret() != own.secret());
    let begun = others.into_iter().flat_map(|other| other.copies).filter(Copy::may_exist);
    Ok(begun.map(|copy| copy.name).collect())
}

/// Writes the copies that are missing or old. Returns whether this has to be called again after the association was committed.
/// With `force`, also replaces what somebody else has changed, but no copy of another secret.
pub(super) fn update(
    ctx: &mut SysContext<'_>,
    association: &mut Association,
    force: bool,
) -> Result<bool, Refusal> {
    let destination = destination::of(ctx, association)?;
    let latest = source::latest(ctx, association)?;
    association.version = latest.as_ref().map_or(0, |(version, _)| *version);
    association.error.clear();
    let data = latest.map(|(_, data)| data).unwrap_or_default();
    let wanted = plan(ctx, association, &destination, &data)?;
    let taken = taken(ctx, association)?;
    let store = Arc::new(destination.connect(ctx.namespace)?);
    let copies: Vec<&Copy> = wanted.iter().map(|one| &association.copies[one.at]).collect();
    let found = ask(ctx, &store, read(&copies))?;
    let now_ms = ctx.stamp_ms();
    let (mut ready, mut is_announced) = (Vec::new(), false);
    for (one, found) in wanted.iter().zip(&*found) {
        let copy = &mut association.copies[one.at];
        let mark = match found {
            Ok(content) => mark(&copy.name, content),
            Err(why) => {
                copy.set(Status::Failed, why);
                continue;
            }
        };
        let is_recent = now_ms.abs_diff(copy.writing_ms) < WRITE_MS_MAX / 2;
        if !copy.may_exist() && taken.contains(&copy.name) {
            copy.set(Status::Conflict, "another secret is copied to this name");
        } else if copy.is_current(&mark, &one.hash) {
            copy.confirm(mark, &one.hash);
        } else if !force && !copy.is_own(ctx.txn.calendar(), &mark) {
            copy.keep(&mark);
        } else if copy.known == mark && copy.writing == one.hash && is_recent {
            ready.push(one);
        } else {
            if !copy.may_exist() {
                // Another secret may take this name before the commit.
                ctx.txn.claim(&super::root(ctx.namespace).with("name claim"), &copy.name)?;
            }
            copy.announce(mark, &one.hash, now_ms);
            is_announced = true;
        }
    }
    if is_announced {
        // If this node dies now, the leader goes on.
        association.due_ms = now_ms.saturating_add(RETRY_MS);
        return Ok(true);
    }
    let write = |one: &&Wanted| {
        let copy = &association.copies[one.at];
        let value = one.value.clone();
        let is_new = copy.known.is_empty();
        (copy.name.clone(), Action::Write { value, is_new })
    };
    let results = ask(ctx, &store, ready.iter().map(write).collect())?;
    for (one, result) in ready.iter().zip(&*results) {
        let copy = &mut association.copies[one.at];
        match result {
            Ok(content) => copy.confirm(mark(&copy.name, content), &one.hash),
            Err(why) => copy.set(Status::Failed, why),
        }
    }
    Ok(false)
}

/// Finds out which values to copy, and chooses names for new copies. Copies without a value stay.
fn plan(
    ctx: &mut SysContext<'_>,
    association: &mut Association,
    destination: &Destination,
    data: &Object,
) -> Result<Vec<Wanted>, Refusal> {
    let values = if association.version == 0 {
        Vec::new()
    } else if association.by_key {
        data.iter().map(|(key, value)| (key.clone(), text(value))).collect()
    } else {
        vec![(String::new(), whole(&association.kind, data))]
    };
    if values.len() > KEYS_MAX {
        let text = format!("the secret has more than {KEYS_MAX} keys");
        return Err(Refusal::Invalid(text));
    }
    for copy in &mut association.copies {
        if !values.iter().any(|(key, _)| *key == copy.key) {
            copy.set(Status::Orphaned, "");
        }
    }
    let mut wanted = Vec::new();
    for (key, value) in values {
        let known = association.copies.iter().position(|copy| copy.key == key);
        let at = match known {
            Some(at) => at,
            None if association.copies.len() >= COPIES_MAX => {
                let text = "the secret has had too many keys; remove it from the destination, then add it again";
                return Err(Refusal::Invalid(text.to_owned()));
            }
            None => {
                let name = names::of_copy(ctx, association, destination, &key)?;
                association.copies.push(Copy { key, name, ..Copy::default() });
                association.copies.len() - 1
            }
        };
        let hash = hash(&association.copies[at].name, &value);
        wanted.push(Wanted { at, value, hash });
    }
    let names: BTreeSet<&str> = association.copies.iter().map(|copy| &*copy.name).collect();
    if names.len() < association.copies.len() {
        let text = "gives several keys the same name; use {{ .SecretKey }}, and keys that differ in more than case and punctuation";
        return Err(Refusal::field("secret_name_template", text));
    }
    Ok(wanted)
}

fn text(value: &Json) -> Zeroizing<String> {
    Zeroizing::new(match value {
        Json::String(text) => text.clone(),
        other => other.to_string(),
    })
}

/// All keys of a secret as JSON. Kubernetes has a text for each key.
fn whole(kind: &str, data: &Object) -> Zeroizing<String> {
    if kind != "k8s" {
        return Zeroizing::new(Json::Object(data.clone()).to_string());
    }
    let texts: BTreeMap<_, _> = data.iter().map(|(key, value)| (key, text(value))).collect();
    let texts: BTreeMap<_, &str> = texts.iter().map(|(key, text)| (key, text.as_str())).collect();
    Zeroizing::new(serde_json::json!(texts).to_string())
}

/// Deletes all copies of a secret that Holdfast wrote. With `force`, also those that somebody else has changed.
pub(super) fn delete_all(
    ctx: &mut SysContext<'_>,
    association: &Association,
    force: bool,
) -> Result<(), Refusal> {
    let now_ms = ctx.stamp_ms();
    if association.copies.iter().any(|copy| copy.is_in_progress(now_ms)) {
        // It would arrive after the deletion.
        let text = "a copy is being written now; it will be deleted within some minutes";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let destination = destination::of(ctx, association)?;
    let store = Arc::new(destination.connect(ctx.namespace)?);
    let copies: Vec<&Copy> = association.copies.iter().filter(|copy| copy.may_exist()).collect();
    let found = ask(ctx, &store, read(&copies))?;
    let mut deleted = Vec::new();
    for (copy, found) in copies.iter().zip(&*found) {
        let mark = found
            .as_ref()
            .map(|content| mark(&copy.name, content))
            .map_err(|why| Refusal::Upstream(why.clone()))?;
        if mark.is_empty() {
            continue;
        }
        if !force && !copy.is_own(ctx.txn.calendar(), &mark) {
            let text = format!(
                "somebody else has changed the copy {:?}; delete it with \"force\", or keep it",
                copy.name
            );
            return Err(Refusal::Invalid(text));
        }
        deleted.push((copy.name.clone(), Action::Delete));
    }
    let results = ask(ctx, &store, deleted)?;
    let failed = results.iter().find_map(|result| result.as_ref().err());
    failed.map_or(Ok(()), |why| Err(Refusal::Upstream(why.clone())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(known: &str, written: &str, writing: &str) -> Copy {
        Copy {
            known: known.to_owned(),
            written: written.to_owned(),
            writing: writing.to_owned(),
            writing_ms: 1_767_225_600_000,
            ..Copy::default()
        }
    }

    #[test]
    fn only_own_copies_may_be_replaced() {
        for (known, writing, mark, expected) in [
            ("", "", "", true),
            ("", "", "x", false),
            // The write was interrupted, before or after it took effect.
            ("", "new", "", true),
            ("", "new", "new", true),
            ("old", "new", "old", true),
            ("old", "new", "new", true),
            ("old", "new", "x", false),
            ("old", "new", "", false),
            ("old", "new", "2026-01-01T00:00:10Z", true),
            ("old", "new", "2026-01-01T00:02:00Z", false),
        ] {
            let is_own = copy(known, "", writing).is_own(&Calendar::default(), mark);
            assert_eq!(is_own, expected, "{known} {writing} {mark}");
        }
    }

    #[test]
    fn own_value_is_recognised_after_a_change_meanwhile() {
        let mut copy = copy("old", "old", "");
        copy.announce("old".to_owned(), "new", 1);
        copy.announce("old".to_owned(), "newer", 2);
        assert!(
            copy.is_own(&Calendar::default(), "new")
                && copy.is_own(&Calendar::default(), "newer")
                && !copy.is_own(&Calendar::default(), "x")
        );
        assert!(!copy.is_own(&Calendar::default(), ""));
        copy.confirm("newer".to_owned(), "newer");
        assert!(
            copy.is_own(&Calendar::default(), "newer")
                && !copy.is_own(&Calendar::default(), "new")
                && !copy.is_own(&Calendar::default(), "old")
        );
    }

    #[test]
    fn equal_value_is_not_taken_over_silently() {
        assert!(!copy("", "", "").is_current("new", "new"));
        assert!(copy("old", "old", "").is_current("new", "new"));
        assert!(copy("time", "new", "").is_current("time", "new"));
        assert!(!copy("time", "old", "").is_current("time", "new"));
        assert!(!copy("", "new", "").is_current("", "new"));
    }
}
