//! Limits on what strangers can store.
//!
//! Anyone can create an account and order certificates. An account is new until it gets its first certificate, for which its
//! owner must control a name that the role allows. Only new accounts are limited, and none is refused:
//! - The client's network determines a group of new accounts. A group that is full deletes the oldest account of the network
//!   that has the most in it. So a flood from one network only replaces its own accounts, and one from many networks replaces
//!   accounts that are minutes old, while an honest client needs seconds.
//! - An account that orders too many names loses its oldest order.
//! - Used nonces are stored with the account, in a fixed number of records.

use super::records;
use holdfast_contract::{Context, Refusal, Stored};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Number of groups of new accounts.
const GROUPS: u8 = 128;
/// Maximum number of ACME accounts without a certificate per group of client networks. Beyond it,
/// the oldest account of the network with the most accounts is deleted.
const GROUP_MAX: usize = 128;
/// Maximum number of names in the open orders of an ACME account that has no certificate yet.
/// Beyond it, the oldest order is deleted.
const NEW_NAMES_MAX: usize = 100;
/// Maximum number of names in the open orders of an ACME account that has had a certificate. Beyond
/// it, the oldest order is deleted.
const NAMES_MAX: usize = 1000;
/// Number of records with an account's used nonces. More records mean fewer conflicts between
/// concurrent requests.
const NONCE_RECORDS: u8 = 4;
/// Maximum number of used nonces per nonce record of an ACME account. Beyond it, the oldest nonces
/// are forgotten and no longer accepted.
const NONCES_MAX: usize = 32;

/// What an account uses.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Usage {
    /// The group of a new account.
    group: Option<u8>,
    /// Orders without a certificate and their numbers of names, oldest first. Some may have expired.
    orders: Vec<(String, usize)>,
}

impl Stored for Usage {
    const VERSION: u8 = 1;
}

/// New accounts with the networks of their clients, oldest first.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Group(Vec<(String, String)>);

impl Stored for Group {
    const VERSION: u8 = 1;
}

impl Group {
    /// Adds an account. Returns the one that must be deleted for it.
    fn add(&mut self, network: String, account: String) -> Option<String> {
        self.0.push((network, account));
        if self.0.len() <= GROUP_MAX {
            return None;
        }
        let share = |(network, _): &(String, String)| {
            self.0.iter().filter(|(other, _)| other == network).count()
        };
        let largest = self.0.iter().map(share).max();
        let oldest = self.0.iter().position(|it| Some(share(it)) == largest)?;
        Some(self.0.remove(oldest).1)
    }
}

fn usage(ctx: &mut Context<'_>, account: &str) -> Result<Usage, Refusal> {
    let name = records(ctx, "usage").with(account);
    let known = ctx.txn.load::<Usage>(&name)?;
    Ok(known.map_or_else(Usage::default, |known| (*known).clone()))
}

fn store_usage(ctx: &mut Context<'_>, account: &str, usage: &Usage) -> Result<(), Refusal> {
    Ok(ctx.txn.store(&records(ctx, "usage").with(account), usage)?)
}

/// Changes a group of new accounts.
fn change_group<T>(
    ctx: &mut Context<'_>,
    number: u8,
    change: impl FnOnce(&mut Group) -> T,
) -> Result<T, Refusal> {
    let name = records(ctx, "new").with(number.to_string());
    let known = ctx.txn.load::<Group>(&name)?;
    let mut group = known.map_or_else(Group::default, |known| (*known).clone());
    let result = change(&mut group);
    ctx.txn.store(&name, &group)?;
    Ok(result)
}

/// Counts a new account, which may replace another one.
pub(super) fn add_account(ctx: &mut Context<'_>, account: &str) -> Result<(), Refusal> {
    let network = ctx.client.ip().map(holdfast_contract::network);
    let network = network.map_or_else(String::new, |network| network.to_string());
    let number = Sha256::digest(&network)[0] % GROUPS;
    let added = (network, account.to_owned());
    let replaced = change_group(ctx, number, |group| group.add(added.0, added.1))?;
    if let Some(replaced) = replaced {
        delete_account(ctx, &replaced)?;
    }
    let group = Some(number);
    store_usage(ctx, account, &Usage { group, orders: Vec::new() })
}

/// Deletes an account with its open orders and nonces.
pub(super) fn delete_account(ctx: &mut Context<'_>, account: &str) -> Result<(), Refusal> {
    let usage = usage(ctx, account)?;
    for (order, _) in &usage.orders {
        let name = records(ctx, "order").with(order);
        ctx.txn.delete(&name)?;
    }
    if let Some(number) = usage.group {
        change_group(ctx, number, |group| group.0.retain(|(_, id)| id != account))?;
    }
    for record in 0..NONCE_RECORDS {
        let name = records(ctx, "nonce").with(account).with(record.to_string());
        ctx.txn.delete(&name)?;
    }
    for kind in ["usage", "account"] {
        ctx.txn.delete(&records(ctx, kind).with(account))?;
    }
    Ok(())
}

/// Counts a new order, which may replace older ones of the account.
pub(super) fn add_order(
    ctx: &mut Context<'_>,
    account: &str,
    order: &str,
    names: usize,
) -> Result<(), Refusal> {
    let mut usage = usage(ctx, account)?;
    let max = if usage.group.is_some() { NEW_NAMES_MAX } else { NAMES_MAX };
    usage.orders.push((order.to_owned(), names));
    let total = |usage: &Usage| usage.orders.iter().map(|(_, names)| names).sum::<usize>();
    while total(&usage) > max && usage.orders.len() > 1 {
        let (oldest, _) = usage.orders.remove(0);
        ctx.txn.delete(&records(ctx, "order").with(oldest))?;
    }
    store_usage(ctx, account, &usage)
}

/// Notes that an order has its certificate. Its account is no longer new.
pub(super) fn complete_order(
    ctx: &mut Context<'_>,
    account: &str,
    order: &str,
) -> Result<(), Refusal> {
    let mut usage = usage(ctx, account)?;
    usage.orders.retain(|(open, _)| open != order);
    if let Some(number) = usage.group.take() {
        change_group(ctx, number, |group| group.0.retain(|(_, id)| id != account))?;
    }
    store_usage(ctx, account, &usage)
}

/// Some used nonces of an account.
#[derive(Clone, Default, Serialize, Deserialize)]
struct UsedNonces {
    /// Nonces up to this time, in milliseconds since the Unix epoch, are refused: some were forgotten.
    forgotten_ms: u64,
    /// Nonces with their times.
    used: Vec<(u64, Vec<u8>)>,
}

impl Stored for UsedNonces {
    const VERSION: u8 = 1;
}

impl UsedNonces {
    /// Notes that a nonce was used. Returns false if it may have been used before. Those made before `first_ms` have
    /// expired.
    fn add(&mut self, made_ms: u64, nonce: &[u8], first_ms: u64) -> bool {
        let known = self.used.iter().any(|(_, known)| known == nonce);
        if known || made_ms <= self.forgotten_ms {
            return false;
        }
        self.used.retain(|(made_ms, _)| *made_ms >= first_ms);
        self.used.push((made_ms, nonce.to_vec()));
        if self.used.len() > NONCES_MAX {
            self.used.sort_unstable();
            self.forgotten_ms = self.used.remove(0).0;
        }
        true
    }
}

/// Notes that an account used a nonce. Returns false if it may have been used before.
pub(super) fn use_nonce(
    ctx: &mut Context<'_>,
    account: &str,
    (made_ms, nonce): (u64, &[u8]),
    first_ms: u64,
) -> Result<bool, Refusal> {
    let record = nonce.last().copied().unwrap_or_default() % NONCE_RECORDS;
    let name = records(ctx, "nonce").with(account).with(record.to_string());
    let known = ctx.txn.load::<UsedNonces>(&name)?;
    let mut nonces = known.map_or_else(UsedNonces::default, |known| (*known).clone());
    if !nonces.add(made_ms, nonce, first_ms) {
        return Ok(false);
    }
    ctx.txn.store(&name, &nonces)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_replaces_only_accounts_of_its_network() {
        let mut group = Group::default();
        let mut add = |network: &str, id: usize| group.add(network.to_owned(), id.to_string());
        assert_eq!(add("honest", 0), None);
        for id in 1..GROUP_MAX {
            assert_eq!(add("flood", id), None);
        }
        for id in GROUP_MAX..GROUP_MAX * 3 {
            let oldest = id - GROUP_MAX + 1;
            assert_eq!(add("flood", id), Some(oldest.to_string()));
        }
        assert!(add("second", 9999).is_some_and(|replaced| replaced != "0"));
    }

    #[test]
    fn forgotten_nonces_cannot_be_used_again() {
        let mut nonces = UsedNonces::default();
        for made_ms in 100..200 {
            assert!(nonces.add(made_ms, &made_ms.to_be_bytes(), 50));
        }
        assert_eq!(nonces.used.len(), NONCES_MAX);
        for made_ms in 100_u64..200 {
            assert!(!nonces.add(made_ms, &made_ms.to_be_bytes(), 50), "{made_ms}");
        }
        assert!(nonces.add(5000, b"new", 4000));
        assert_eq!(nonces.used.len(), 1);
    }
}
