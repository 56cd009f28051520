//! How many secrets are too old or unused, and how many leases are irrevocable. The leader counts
//! them in small steps, because that reads all leases and the metadata of all secrets.

use super::sheet::{Labels, Sheet, label};
use crate::features::leases::counts::count_irrevocable;
use holdfast_contract::mount_walk::MountWalk;
use holdfast_contract::{Lookups, MountEntry, NextSecrets, Refusal, SecretAge, mounts};
use holdfast_core::Core;
use holdfast_types::NamespaceId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;

/// Secrets that are read at once, and the pause afterwards.
const PAGE: usize = 200;
const PAUSE: Duration = Duration::from_millis(50);
/// A secret that nobody has read or written for this time is unused.
const UNUSED_MS: u64 = 90 * DAY_MS;
/// What ends within this time ends soon.
const SOON_MS: u64 = 14 * DAY_MS;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// Maximum number of secret classes with their own label in the inventory metrics. Further classes
/// share one label.
const CLASSES_MAX: usize = 20;
/// Maximum length in bytes of a secret class that gets its own label in the inventory metrics.
const CLASS_BYTES_MAX: usize = 32;
const NO_CLASS: &str = "none";
const OTHER_CLASSES: &str = "other";

#[derive(Default)]
pub(crate) struct Inventory {
    classes: Mutex<BTreeMap<String, Counts>>,
    irrevocable_leases: Mutex<Option<u64>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    all: u64,
    overdue: u64,
    unused: u64,
    ending: u64,
}

impl Inventory {
    pub(crate) fn clear(&self) {
        self.classes.lock().clear();
        *self.irrevocable_leases.lock() = None;
    }

    /// Only the leader has numbers.
    pub(super) fn show(&self, sheet: &mut Sheet) {
        let irrevocable = self.irrevocable_leases.lock().map(|count| (Labels::new(), count));
        let help = "Number of leases whose revocation was given up, at the leader's hourly count";
        sheet.numbers("leases_irrevocable", help, None, irrevocable);
        let classes = self.classes.lock();
        let each = |of: fn(&Counts) -> u64| {
            let labels = |class: &String| -> Labels { label("class", class) };
            let each = classes.iter();
            each.map(move |(class, counts)| (labels(class), of(counts))).collect::<Vec<_>>()
        };
        for (name, help, values) in [
            (
                "secrets",
                "Number of secrets that KV engines store, by the class in their custom metadata",
                each(|counts| counts.all),
            ),
            (
                "secrets_overdue",
                "Number of secrets that are older than their maximum age",
                each(|counts| counts.overdue),
            ),
            (
                "secrets_unused",
                "Number of secrets that nobody has read or written for 90 days",
                each(|counts| counts.unused),
            ),
            (
                "secrets_ending",
                "Number of secrets that reach their maximum age or are deleted within 14 days",
                each(|counts| counts.ending),
            ),
        ] {
            sheet.numbers(name, help, None, values);
        }
    }

    /// Counts the secrets of all engines for the metrics.
    ///
    /// Fails when this node is sealed or its disk fails. The former numbers remain.
    pub(crate) async fn count_secrets(&self, core: &Core) -> Result<(), Refusal> {
        let mut classes = BTreeMap::new();
        for namespace in core.all_namespaces()? {
            let mut txn = core.begin_local()?;
            if !txn.has_namespace(namespace)? {
                continue;
            }
            let all = mounts::committed(&mut txn, namespace)?;
            drop(txn);
            for mount in &all {
                let stored = mount.kind(&core.kinds).and_then(|kind| kind.stored);
                if let Some(next) = stored.and_then(|stored| stored.inventory) {
                    count_mount(core, namespace, mount, next, &mut classes).await?;
                }
            }
        }
        *self.classes.lock() = classes;
        let mut walk = MountWalk::new("", core.all_namespaces()?);
        while !walk.step(&mut core.begin_local()?, count_irrevocable)? {
            sleep(PAUSE).await;
        }
        *self.irrevocable_leases.lock() = Some(walk.found.values().sum::<usize>() as u64);
        Ok(())
    }
}

/// The label for a class. Only plain words: other texts are hardly names of classes.
fn class_label(class: &str, known: &BTreeMap<String, Counts>) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let label = match class {
        "" => NO_CLASS,
        long if long.len() > CLASS_BYTES_MAX => OTHER_CLASSES,
        plain if plain.chars().all(is_plain) => plain,
        _ => OTHER_CLASSES,
    };
    let has_room = known.len() < CLASSES_MAX || known.contains_key(label);
    if has_room { label } else { OTHER_CLASSES }.to_owned()
}

fn count(classes: &mut BTreeMap<String, Counts>, secret: &SecretAge, now_ms: u64) {
    let is_over = |time_ms: Option<u64>| time_ms.is_some_and(|time_ms| time_ms <= now_ms);
    let soon_ms = now_ms.saturating_add(SOON_MS);
    let ends_soon = |time_ms: Option<u64>| {
        time_ms.is_some_and(|time_ms| time_ms > now_ms && time_ms <= soon_ms)
    };
    let label = class_label(&secret.class, classes);
    let counts = classes.entry(label).or_default();
    counts.all += 1;
    counts.overdue += u64::from(is_over(secret.change_by_ms));
    counts.unused += u64::from(secret.used_ms.saturating_add(UNUSED_MS) <= now_ms);
    counts.ending += u64::from(ends_soon(secret.change_by_ms) || ends_soon(secret.ends_ms));
}

async fn count_mount(
    core: &Core,
    namespace: NamespaceId,
    mount: &MountEntry,
    next: NextSecrets,
    classes: &mut BTreeMap<String, Counts>,
) -> Result<(), Refusal> {
    let mut cursor = Vec::new();
    loop {
        {
            let mut txn = core.begin_local()?;
            // It may have been deleted since the last step.
            if !txn.has_namespace(namespace)? {
                return Ok(());
            }
            let now_ms = txn.now_ms();
            let mut lookups = Lookups::default();
            let mut ctx = core.context(&mut txn, &mut lookups, namespace, mount);
            let Some(secrets) = next(&mut ctx.confined(), &mut cursor, PAGE)? else {
                return Ok(());
            };
            for secret in &secrets {
                count(classes, secret, now_ms);
            }
        }
        sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1000 * DAY_MS;

    fn secret(class: &str) -> SecretAge {
        SecretAge { class: class.to_owned(), used_ms: NOW_MS, change_by_ms: None, ends_ms: None }
    }

    #[test]
    fn secrets_are_counted_by_their_state() {
        let mut classes = BTreeMap::new();
        for one in [
            secret("pci"),
            SecretAge { used_ms: NOW_MS - UNUSED_MS, change_by_ms: Some(NOW_MS), ..secret("pci") },
            SecretAge {
                change_by_ms: Some(NOW_MS + 1),
                ends_ms: Some(NOW_MS + SOON_MS),
                ..secret("pci")
            },
            SecretAge { ends_ms: Some(NOW_MS + SOON_MS + 1), ..secret("pci") },
        ] {
            count(&mut classes, &one, NOW_MS);
        }
        let expected = Counts { all: 4, overdue: 1, unused: 1, ending: 1 };
        assert_eq!(classes, BTreeMap::from([("pci".to_owned(), expected)]));
    }

    #[test]
    fn number_of_classes_is_limited() {
        let mut classes = BTreeMap::new();
        for number in 0..1000 {
            count(&mut classes, &secret(&format!("class-{number}")), NOW_MS);
        }
        for strange in ["a b", &"a".repeat(CLASS_BYTES_MAX + 1), ""] {
            count(&mut classes, &secret(strange), NOW_MS);
        }
        assert_eq!(classes.len(), CLASSES_MAX + 1);
        let all: u64 = classes.values().map(|counts| counts.all).sum();
        assert_eq!(all, 1003);
    }
}
