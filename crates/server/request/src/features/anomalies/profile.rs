//! Access profiles: the usual callers, networks, hours and read rate of a secret.
//!
//! ```text
//! access-profile/<mount>/<directory>/<name>   Profile   of a secret
//! access-profile/<mount>/<directory>/"/"      Profile   of the other secrets of a directory
//! access-profile/<mount>/"/"/"/"              Profile   of all other secrets of a mount
//! ```
//! These are records of the mount `sys/` in the secret's namespace.

use super::recent::{RATE_MIN, Read, Reader, network_text};
use holdfast_barrier::{Calendar, Name, ScanGuard, Stored, Txn, TxnError};
use holdfast_contract::mounts;
use holdfast_types::{MountId, NamespaceId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

const HOUR_MS: u64 = 60 * 60 * 1000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// What did not happen for so many days is not usual any more.
pub(super) const FADE_DAYS: u64 = 90;
/// The day of something usual is stored again only after so many days.
const REFRESH_DAYS: u64 = 7;
/// Maximum number of usual callers in a secret's access profile. Once it is reached, new callers
/// are not reported as unusual.
const CALLERS_MAX: usize = 16;
/// Maximum number of usual networks in a secret's access profile. Once it is reached, new networks
/// are not reported as unusual.
const NETWORKS_MAX: usize = 8;
/// Minimum number of days on which a secret was read before an unusual hour is reported.
const HOUR_DAYS_MIN: u64 = 10;
/// Maximum number of usual hours in a secret's access profile up to which an unusual hour is
/// reported.
const HOURS_MAX: usize = 12;
/// So many times the usual rate is sudden.
const RATE_FACTOR: u64 = 10;
/// Profiles of secrets that were not read for so many days are deleted. Some secrets are needed once a year.
const KEPT_DAYS: u64 = 400;
/// Maximum number of secrets per directory with their own access profile. Further secrets share the
/// directory's profile.
const DIRECTORY_MAX: usize = 100;
/// Maximum number of access profiles per namespace up to which a new one is created for a secret,
/// for a directory, and for a mount.
const PROFILES_MAX: [usize; 3] = [8_000, 9_000, 10_000];
/// Stands for all secrets, or all directories. None has this name.
const ALL: &str = "/";

fn profiles(namespace: NamespaceId) -> Name {
    mounts::prefix(namespace, mounts::SYSTEM).with("access-profile")
}

/// The parent name of the profiles of a mount's secrets.
pub(crate) fn profiles_of_mount(namespace: NamespaceId, mount: MountId) -> Name {
    profiles(namespace).with(mount.to_string())
}

/// A time, as profiles need it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    pub(super) ms: u64,
    /// Days since the Unix epoch.
    pub(super) day: u64,
    /// Hour of the day, UTC.
    pub(super) hour: u64,
}

impl Moment {
    pub(super) fn new(calendar: &Calendar, ms: u64) -> Self {
        Self { ms, day: ms / DAY_MS, hour: calendar.date(ms).unix_ms() % DAY_MS / HOUR_MS }
    }
}

/// Why an access is unusual.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reason {
    Caller,
    Network,
    Hour,
    Rate,
}

/// What was seen, each with the last day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Known<T>(Vec<(T, u64)>);

impl<T> Default for Known<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Clone + PartialEq> Known<T> {
    /// What is usual. The latest stays usual, so that something is known about secrets that are rarely read.
    fn usual(&self, day: u64) -> impl Iterator<Item = &T> {
        let latest = self.0.iter().map(|(_, last)| *last).max();
        let is_usual = move |last: u64| Some(last) == latest || last + FADE_DAYS > day;
        self.0.iter().filter_map(move |(what, last)| is_usual(*last).then_some(what))
    }

    fn has(&self, wanted: &T, day: u64) -> bool {
        self.usual(day).any(|known| known == wanted)
    }

    fn learn(&mut self, new: &T, day: u64, limit: usize) {
        if let Some((_, last)) = self.0.iter_mut().find(|(known, _)| known == new) {
            if *last + REFRESH_DAYS <= day {
                *last = day;
            }
            return;
        }
        if self.0.len() >= limit {
            let oldest = self.0.iter().enumerate().min_by_key(|(_, (_, last))| *last);
            if let Some((at, _)) = oldest {
                self.0.remove(at);
            }
        }
        self.0.push((new.clone(), day));
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Profile {
    /// Time of the first read, milliseconds since the Unix epoch; 0 = none.
    since_ms: u64,
    /// The last day with a read, and the number of such days.
    day: u64,
    days: u64,
    callers: Known<Reader>,
    networks: Known<IpAddr>,
    hours: Known<u64>,
    /// Usual highest number of reads in an hour, by one caller from one network and through one node.
    reads: u64,
    /// The highest number on the last day. It becomes usual on the next one, so that a slow start does not hide a sudden rate.
    reads_last_day: u64,
}

impl Stored for Profile {
    const VERSION: u8 = 1;
}

impl Profile {
    /// Why reads are unusual, if they are. A new caller says more than its network or the hour.
    pub(super) fn unusual(
        &self,
        (read, reads): (&Read, u64),
        now: Moment,
        learning_ms: u64,
    ) -> Option<Reason> {
        if self.since_ms == 0 || now.ms < self.since_ms.saturating_add(learning_ms) {
            return None;
        }
        if !self.callers.has(&read.caller, now.day)
            && self.callers.usual(now.day).count() < CALLERS_MAX
        {
            return Some(Reason::Caller);
        }
        if let Some(network) = &read.network
            && !self.networks.has(network, now.day)
            && (1..NETWORKS_MAX).contains(&self.networks.usual(now.day).count())
        {
            return Some(Reason::Network);
        }
        let is_near = |hour: &u64| matches!((now.hour + 24 - hour) % 24, 0 | 1 | 23);
        if self.days >= HOUR_DAYS_MIN
            && self.hours.usual(now.day).count() <= HOURS_MAX
            && !self.hours.usual(now.day).any(is_near)
        {
            return Some(Reason::Hour);
        }
        let usual =
            if self.day == now.day { self.reads } else { self.reads.max(self.reads_last_day) };
        (reads >= RATE_FACTOR * usual.max(RATE_MIN)).then_some(Reason::Rate)
    }

    /// Makes reads usual. Changes little if they already are, so that little is written.
    pub(super) fn learn(&mut self, (read, reads): (&Read, u64), now: Moment) {
        if self.since_ms == 0 {
            self.since_ms = now.ms;
        }
        if self.day != now.day {
            self.day = now.day;
            self.days += 1;
            self.reads = (self.reads - self.reads / 16).max(self.reads_last_day);
            self.reads_last_day = 0;
        }
        self.callers.learn(&read.caller, now.day, CALLERS_MAX);
        if let Some(network) = &read.network {
            self.networks.learn(network, now.day, NETWORKS_MAX);
        }
        self.hours.learn(&now.hour, now.day, 24);
        if reads >= RATE_MIN {
            self.reads_last_day = self.reads_last_day.max(reads);
        }
    }

    /// For how many days the usual is known.
    pub(super) fn known_days(&self, now: Moment) -> u64 {
        FADE_DAYS.min(now.ms.saturating_sub(self.since_ms) / DAY_MS)
    }

    /// What is usual in the place of something unusual.
    pub(super) fn instead_of(&self, reason: Reason, now: Moment) -> Vec<String> {
        let day = now.day;
        match reason {
            Reason::Caller => self.callers.usual(day).map(|caller| caller.name.clone()).collect(),
            Reason::Network => {
                self.networks.usual(day).map(|network| network_text(*network)).collect()
            }
            Reason::Hour => {
                let mut hours: Vec<&u64> = self.hours.usual(day).collect();
                hours.sort_unstable();
                hours.into_iter().map(|hour| format!("{hour}:00")).collect()
            }
            Reason::Rate => vec![self.reads.max(RATE_MIN).to_string()],
        }
    }
}

/// Deletes the profiles of secrets that nobody reads any more. Examines up to `limit` profiles after the cursor; returns false
/// after the last one.
pub(super) fn forget_unused(
    txn: &mut Txn,
    namespace: NamespaceId,
    cursor: &mut Vec<u8>,
    limit: usize,
) -> Result<bool, TxnError> {
    let all = profiles(namespace);
    let found = txn.read_paths_below::<Profile>(&all, cursor, limit, ScanGuard::Repeated)?;
    let today = txn.unconfirmed_jump().map_or(txn.now_ms(), |jump| jump.from_ms) / DAY_MS;
    let more = found.len() == limit;
    for (path, profile) in found {
        if profile.day + KEPT_DAYS < today {
            let name = all.clone().with_all(path.iter().map(String::as_str));
            txn.delete(&name)?;
        }
    }
    Ok(more)
}

/// Numbers of records below a name, with those that the transaction adds.
#[derive(Default)]
pub(super) struct Counts(BTreeMap<Name, usize>);

impl Counts {
    /// The profile for a read, and its name. `None` if there are too many.
    pub(super) fn profile(
        &mut self,
        txn: &mut Txn,
        read: &Read,
    ) -> Result<Option<(Name, Profile)>, TxnError> {
        let (directory, name) = read.path.rsplit_once('/').unwrap_or(("", &read.path));
        let mount = profiles_of_mount(read.namespace, read.mount);
        let directory = mount.clone().with(directory);
        let wider =
            [directory.clone().with(name), directory.clone().with(ALL), mount.with(ALL).with(ALL)];
        for name in &wider {
            if let Some(known) = txn.load::<Profile>(name)? {
                return Ok(Some((name.clone(), Profile::clone(&known))));
            }
        }
        let all = profiles(read.namespace);
        let total = self.below(txn, &all, PROFILES_MAX[2])?;
        let in_directory = self.below(txn, &directory, DIRECTORY_MAX)?;
        let has_room = |(level, limit): (usize, usize)| {
            total < limit && (level > 0 || in_directory < DIRECTORY_MAX)
        };
        let mut levels = wider.into_iter().zip(PROFILES_MAX.into_iter().enumerate());
        let Some((name, _)) = levels.find(|(_, level)| has_room(*level)) else {
            return Ok(None);
        };
        self.add(all);
        self.add(directory);
        Ok(Some((name, Profile::default())))
    }

    /// The number of records below a name, at most `limit`.
    pub(super) fn below(
        &mut self,
        txn: &mut Txn,
        parent: &Name,
        limit: usize,
    ) -> Result<usize, TxnError> {
        if let Some(count) = self.0.get(parent) {
            return Ok(*count);
        }
        let count = txn.count_below(parent, ScanGuard::SoftLimit)?.min(limit);
        self.0.insert(parent.clone(), count);
        Ok(count)
    }

    /// The number that was counted so far, if any was.
    pub(super) fn known(&self, parent: &Name) -> Option<usize> {
        self.0.get(parent).copied()
    }

    /// The transaction adds a record.
    pub(super) fn add(&mut self, parent: Name) {
        *self.0.entry(parent).or_default() += 1;
    }

    /// The transaction deletes records.
    pub(super) fn remove(&mut self, parent: &Name, number: usize) {
        if let Some(count) = self.0.get_mut(parent) {
            *count = count.saturating_sub(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEARNING_MS: u64 = 14 * DAY_MS;

    fn read(caller: &str, network: &str) -> Read {
        Read {
            namespace: NamespaceId::ROOT,
            mount: MountId([1; 16]),
            path: "a".to_owned(),
            caller: Reader { entity_id: String::new(), name: caller.to_owned() },
            network: Some(network.parse().unwrap()),
        }
    }

    fn at(day: u64, hour: u64) -> Moment {
        Moment::new(&Calendar::default(), (1000 + day) * DAY_MS + hour * HOUR_MS)
    }

    /// A profile after reads at 22 to 24 o'clock on each of these days.
    fn after(days: u64, reads: u64) -> Profile {
        let mut profile = Profile::default();
        for day in 0..days {
            for hour in [22, 23] {
                profile.learn((&read("db", "10.0.0.0"), reads), at(day, hour));
            }
        }
        profile
    }

    fn unusual(profile: &Profile, caller: &str, network: &str, now: Moment) -> Option<Reason> {
        profile.unusual((&read(caller, network), 1), now, LEARNING_MS)
    }

    #[test]
    fn the_most_telling_reason_is_given() {
        let profile = after(20, 1);
        let now = at(20, 3);
        let found = |caller, network, now| unusual(&profile, caller, network, now);
        assert_eq!(found("web", "10.9.0.0", now), Some(Reason::Caller));
        assert_eq!(found("db", "10.9.0.0", now), Some(Reason::Network));
        assert_eq!(found("db", "10.0.0.0", now), Some(Reason::Hour));
        assert_eq!(found("db", "10.0.0.0", at(20, 0)), None, "an hour later");
        assert_eq!(found("db", "10.0.0.0", at(20, 21)), None, "an hour earlier");
        assert_eq!(unusual(&after(5, 1), "db", "10.0.0.0", now), None);
        assert_eq!(unusual(&after(1, 1), "web", "10.0.0.0", at(13, 0)), None);
    }

    #[test]
    fn old_knowledge_fades_except_the_latest() {
        let mut profile = after(1, 1);
        profile.learn((&read("web", "10.0.0.0"), 1), at(50, 22));
        let found = |caller, day| unusual(&profile, caller, "10.0.0.0", at(day, 22));
        assert_eq!(found("db", 89), None);
        assert_eq!(found("db", 90), Some(Reason::Caller));
        assert_eq!(found("web", 300), None);
    }

    #[test]
    fn rate_is_compared_with_earlier_days() {
        let rate = |profile: &Profile, reads| {
            let read = read("db", "10.0.0.0");
            profile.unusual((&read, reads), at(20, 23), LEARNING_MS)
        };
        assert_eq!(rate(&after(20, 1), 639), None);
        assert_eq!(rate(&after(20, 1), 640), Some(Reason::Rate));
        assert_eq!(rate(&after(20, 1000), 9_999), None);
        let mut growing = after(20, 1);
        for reads in [64, 128, 256, 512] {
            growing.learn((&read("db", "10.0.0.0"), reads), at(20, 23));
        }
        assert_eq!(rate(&growing, 1024), Some(Reason::Rate));
    }

    #[test]
    fn profile_has_a_limited_size() {
        let mut profile = Profile::default();
        for number in 0..1000 {
            let network = format!("10.{}.{}.0", number / 256, number % 256);
            let read = read(&number.to_string(), &network);
            profile.learn((&read, 1), at(number, number % 24));
        }
        let sizes = (profile.callers.0.len(), profile.networks.0.len());
        assert_eq!(sizes, (CALLERS_MAX, NETWORKS_MAX));
        assert_eq!(profile.hours.0.len(), 24);
    }
}
