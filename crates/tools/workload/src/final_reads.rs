//! The final reads. After all faults are healed, every key is read on every node, written once and read again. Tokens,
//! valid and revoked, are tried on every node, and credentials on one.
//!
//! The first reads come before the write, which would hide the damage of earlier faults. All requests are recorded as
//! operations. Refused ones are repeated as new operations until the timeout.

use crate::client::Client;
use crate::knowledge::{Credential, Token, sample};
use crate::session::Session;
use crate::workload::Finished;
use futures::StreamExt as _;
use holdfast_check::{Action, Consistency, Outcome};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Keys or tokens checked concurrently.
const AT_ONCE: usize = 8;
const PAUSE: Duration = Duration::from_millis(50);
/// Number of older versions read per key.
const OLDER: usize = 4;
/// Maximum number of revoked tokens and of credentials tried.
const SAMPLE: usize = 64;

/// Result of the final reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FinalReads {
    /// Keys that were written and read on every node.
    pub keys: u64,
    /// Keys that could not be read or written on every node in time.
    pub incomplete: u64,
    /// Tokens and credentials that were tried.
    pub tokens: u64,
    /// Tokens and credentials that some node neither accepted nor refused in time.
    pub undecided: u64,
}

impl FinalReads {
    /// Whether every key and token was checked on every node.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.incomplete == 0 && self.undecided == 0
    }
}

/// One operation of the final reads.
enum Check {
    Read(u64, Consistency),
    ReadVersion(u64, u64),
    Write(u64),
    Token(Token),
    Credential(Credential),
}

impl Finished {
    /// Reads every key and tries tokens. Refused requests are repeated until the timeout.
    ///
    /// Nodes in `lost` are skipped: their disks were damaged, and they are no longer members.
    pub async fn final_reads(&self, lost: &BTreeSet<u64>, timeout: Duration) -> FinalReads {
        let session = self.session();
        let mut nodes = session.nodes.ids();
        nodes.retain(|node| !lost.contains(node));
        let (nodes, ends) = (&nodes, Instant::now() + timeout);
        let keys = (0..session.keys.count()).map(|key| check_key(session, nodes, key, ends));
        let (keys, incomplete) = count(keys).await;
        let tried = tokens(session, nodes)
            .into_iter()
            .map(|(check, nodes)| try_on(session, nodes, check, ends));
        let (tokens, undecided) = count(tried).await;
        FinalReads { keys, incomplete, tokens, undecided }
    }

    /// Reads every acknowledged version, and tries every token, on each of these nodes. `progress` gets the number of
    /// finished checks and of all. Returns false as soon as a node has not decided one within `patience`.
    pub async fn read_back(
        &self,
        nodes: &[u64],
        patience: Duration,
        progress: impl Fn(usize, usize),
    ) -> bool {
        let session = self.session();
        let written = session.recorder.so_far().into_iter().filter_map(|one| match one.action {
            Action::Put { key, .. } => Some(Check::ReadVersion(key, one.seen()?.version?)),
            _ => None,
        });
        let latest =
            (0..session.keys.count()).map(|key| Check::Read(key, Consistency::Linearizable));
        let checks: Vec<Check> = {
            let tokens = session.tokens.lock();
            let tokens = tokens.revoked.iter().chain(&tokens.valid).cloned();
            tokens.map(Check::Token).chain(latest).chain(written).collect()
        };
        let all = checks.len();
        let tried = checks
            .into_iter()
            .map(|check| try_on(session, nodes.to_vec(), check, Instant::now() + patience));
        let mut tried = futures::stream::iter(tried).buffer_unordered(2 * AT_ONCE).enumerate();
        while let Some((done, decided)) = tried.next().await {
            if decided.is_none() {
                return false;
            }
            progress(done + 1, all);
        }
        true
    }
}

/// The tokens and credentials to try, and where.
fn tokens(session: &Session, nodes: &[u64]) -> Vec<(Check, Vec<u64>)> {
    let tokens = session.tokens.lock();
    let revoked = sample(&tokens.revoked, SAMPLE);
    let all = tokens.valid.iter().chain(revoked).cloned();
    let credentials = sample(&tokens.credentials, SAMPLE).cloned().zip(nodes.iter().cycle());
    all.map(|token| (Check::Token(token), nodes.to_vec()))
        .chain(credentials.map(|(one, node)| (Check::Credential(one), vec![*node])))
        .collect()
}

/// Runs checks, some of them concurrently. Returns how many were completed and how many not.
async fn count(checks: impl Iterator<Item = impl Future<Output = Option<()>>>) -> (u64, u64) {
    let checks: Vec<Option<()>> =
        futures::stream::iter(checks).buffer_unordered(AT_ONCE).collect().await;
    let done = checks.iter().flatten().count();
    (done as u64, (checks.len() - done) as u64)
}

/// Checks one key: reads it on every node, reads older versions on one node, writes it there, then reads it on every
/// node, both linearizable and stale. `None` if a request was not answered in time.
async fn check_key(session: &Session, nodes: &[u64], key: u64, ends: Instant) -> Option<()> {
    let mut client = session.client();
    let latest = Check::Read(key, Consistency::Linearizable);
    let stale = Check::Read(key, Consistency::Stale);
    let mut versions = 0;
    for node in nodes {
        let outcome = ask(&mut client, *node, &latest, ends).await?;
        if let Outcome::Ok(seen) = outcome {
            versions = versions.max(seen.version.unwrap_or(0));
        }
    }
    let node = *crate::rng::pick(nodes, key)?;
    for version in (1..versions).rev().take(OLDER) {
        ask(&mut client, node, &Check::ReadVersion(key, version), ends).await?;
    }
    ask(&mut client, node, &Check::Write(key), ends).await?;
    for node in nodes {
        ask(&mut client, *node, &latest, ends).await?;
        ask(&mut client, *node, &stale, ends).await?;
    }
    Some(())
}

/// Performs a check on each of the nodes. `None` if one did not decide it in time.
async fn try_on(session: &Session, nodes: Vec<u64>, check: Check, ends: Instant) -> Option<()> {
    let mut client = session.client();
    for node in nodes {
        ask(&mut client, node, &check, ends).await?;
    }
    Some(())
}

/// Repeats an operation until the node decides it. `None` if that takes too long.
async fn ask(client: &mut Client<'_>, node: u64, check: &Check, ends: Instant) -> Option<Outcome> {
    loop {
        let outcome = match check {
            Check::Read(key, consistency) => client.get(node, *key, *consistency).await,
            Check::ReadVersion(key, version) => client.get_version(node, *key, *version).await,
            Check::Write(key) => client.put(node, *key, None).await,
            Check::Token(token) => client.use_token(node, token, Consistency::Linearizable).await,
            Check::Credential(credential) => client.redeem(node, credential).await,
        }?;
        let denied = matches!(check, Check::Token(_) | Check::Credential(_));
        if matches!(outcome, Outcome::Ok(_)) || denied && outcome == Outcome::Denied {
            return Some(outcome);
        }
        if Instant::now() >= ends {
            return None;
        }
        tokio::time::sleep(PAUSE).await;
    }
}
