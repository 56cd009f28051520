//! What a restore does to the versions of keys.
//!
//! Ciphertexts and signatures name only the number of their version. So the numbers of versions that a restore has discarded are
//! skipped, and a key can have gaps.

use super::key::{self, Key, Version};
use holdfast_contract::{
    Context, Kind, RecordTopic, Refusal, RestoreEffect, ScanGuard, Stored as _,
};

/// See [`Kind::numbered`]. Its records outlive their key.
pub(super) const FOLDER: &str = "lost";

type Undone = Option<Vec<(RecordTopic, RestoreEffect, String)>>;

/// The highest number that was discarded; 0 if none was.
pub(super) fn highest(ctx: &mut Context<'_>, name: &str) -> Result<u32, Refusal> {
    let mut numbers = Vec::new();
    for name in [name, Kind::EVERY_NAME] {
        let folder = ctx.root().with(FOLDER).with(name);
        let guard = ScanGuard::Tolerated("a restored backup with gaps writes the key too");
        numbers.extend(ctx.txn.list(&folder, guard)?);
    }
    Ok(numbers.into_iter().filter_map(|child| child.component.parse().ok()).max().unwrap_or(0))
}

pub(super) fn note(ctx: &mut Context<'_>, name: &str, number: u32) -> Result<(), Refusal> {
    let record = ctx.root().with(FOLDER).with(name).with(number.to_string());
    Ok(ctx.txn.put(&record, Vec::new().into())?)
}

/// The number of the next version of a key.
pub(super) fn next_number(ctx: &mut Context<'_>, name: &str, key: &Key) -> Result<u32, Refusal> {
    if ctx.txn.has_carried()? {
        let text =
            "a snapshot was just restored, and its lost key versions are not known yet; try again";
        return Err(Refusal::Unavailable(text.to_owned()));
    }
    if ctx.txn.is_restore_announced()? {
        let text = "a snapshot is about to be restored, so keys get no new versions; try again";
        return Err(Refusal::Unavailable(text.to_owned()));
    }
    let next = highest(ctx, name)?.max(key.latest).checked_add(1);
    next.ok_or_else(|| Refusal::Invalid("the key has no version numbers left".to_owned()))
}

/// These numbers without the gaps. If no other is left, the gaps stay, so that reading them explains it.
pub(super) fn without_gaps(
    ctx: &mut Context<'_>,
    name: &str,
    numbers: std::ops::RangeInclusive<u32>,
) -> Result<Vec<u32>, Refusal> {
    let mut present = Vec::new();
    for number in numbers.clone() {
        if !is_gap(ctx, name, number)? {
            present.push(number);
        }
    }
    Ok(if present.is_empty() { numbers.collect() } else { present })
}

pub(super) fn is_gap(ctx: &mut Context<'_>, name: &str, number: u32) -> Result<bool, Refusal> {
    let record = key::versions(ctx, name).with(number.to_string());
    Ok(!ctx.txn.contains(&record)? && number <= highest(ctx, name)?)
}

/// Names the versions that were disabled. See [`holdfast_contract::RecordMeaning`].
pub(super) fn disabled(path: &[String], then: &[u8], now: &[u8]) -> Undone {
    let (name, then, now) = (path.first()?, Key::from_record(then)?, Key::from_record(now)?);
    let last = match now.soft_deleted {
        true => then.latest,
        false => then.latest.min(now.min_decryption.saturating_sub(1)),
    };
    // Those that were trimmed since are reported as records.
    let numbers = then.min_decryption.max(now.oldest)..=last;
    let numbers = numbers.filter(|_| !then.soft_deleted);
    let named =
        |number| (RecordTopic::KeyVersions, RestoreEffect::Revived, format!("{name} v{number}"));
    Some(numbers.map(named).collect())
}

/// Names a version of a key that was deleted and created again. See [`holdfast_contract::RecordMeaning`].
pub(super) fn replaced(path: &[String], then: &[u8], now: &[u8]) -> Undone {
    let (then, now) = (Version::from_record(then)?, Version::from_record(now)?);
    let is_same = then.hmac_key() == now.hmac_key()
        && then.material.public() == now.material.public()
        && then.material.private().is_some() == now.material.private().is_some();
    let undone = (RecordTopic::KeyVersions, RestoreEffect::Reverted, path.join(" v"));
    Some(Vec::from_iter((!is_same).then_some(undone)))
}
