//! The loop that sends every request of the SDK, the CLI and the agent: which node is next, when, and what is reported.

use crate::client::Client;
use crate::error::CallError;
use crate::expiry::Moment;
use crate::nodes::NodeHealth;
use crate::once::{KeyUse, WriteKey};
use crate::request::Replay;
use crate::retry::{Tried, half_random, pause, worth_repeating};
use crate::send::{Raw, failed, is_mismatch, is_unsent, retry_after, shown};
use reqwest::header::HeaderMap;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use url::Url;

/// Minimum time that a client with a retry deadline allows for one attempt.
pub(crate) const ATTEMPT_TIME_MIN: Duration = Duration::from_millis(500);
/// Longest `Retry-After` that a client without a retry deadline waits for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(5);

impl Raw {
    fn says(&self, words: &[u8]) -> bool {
        self.bytes.len() < 1024 && self.bytes.windows(words.len()).any(|part| part == words)
    }

    fn tried(&self) -> Tried {
        match self.status {
            503 if self.says(b"is sealed") || self.says(b"not initialized") => Tried::Sealed,
            // A standby of Vault during an election.
            500 if self.says(b"active cluster node not found") => Tried::Sealed,
            // A load balancer's own error page.
            502 | 504 if !self.bytes.starts_with(b"{") => Tried::Lost,
            status => Tried::Status(status, retry_after(&self.headers)),
        }
    }
}

/// An attempt that has ended.
struct Ended {
    outcome: Result<Raw, reqwest::Error>,
    tried: Tried,
    /// The index of its address.
    at: usize,
}

impl Ended {
    fn new(outcome: Result<Raw, reqwest::Error>, at: usize) -> Self {
        let tried = match &outcome {
            Ok(raw) => raw.tried(),
            Err(error) if !is_unsent(error) => Tried::Lost,
            Err(error) if is_mismatch(error) => Tried::Mismatched,
            Err(_) => Tried::NotSent,
        };
        Self { outcome, tried, at }
    }

    /// Whether it is a 503 with these words.
    fn says(&self, words: &[u8]) -> bool {
        self.outcome.as_ref().is_ok_and(|raw| raw.status == 503 && raw.says(words))
    }

    /// A cluster that has not reached the index of a key was restored or recovered since.
    fn needs_new_key(&self, key: &WriteKey) -> bool {
        self.says(b"Idempotency-Key is used up")
            || matches!(self.tried, Tried::Status(412, _)) && key.is_replaceable()
    }

    async fn report(
        self,
        addresses: &[Url],
        fence: Option<Instant>,
    ) -> Result<(Raw, String), CallError> {
        // Until its deadline, the write could overtake the caller's next one.
        if let Some(deadline) = fence.filter(|_| self.tried.is_uncertain()) {
            sleep_until(deadline).await;
        }
        match self.outcome {
            Ok(raw) => Ok((raw, shown(&addresses[self.at]).to_owned())),
            Err(source) => Err(failed(source, addresses, self.at)),
        }
    }

    /// The attempt to report. That other nodes are down must not hide an answer, and no refusal that precedes the
    /// evaluation must hide that a write may have been carried out.
    fn or(self, earlier: Option<Self>, key: &WriteKey) -> Self {
        let is_replay = |raw: &Raw| raw.says(br#"challenge\": was used before"#);
        match (earlier, self.tried) {
            // The earlier attempt has used up a key holder's challenge, and has the cause.
            (Some(earlier), Tried::Status(400, _))
                if self.outcome.as_ref().is_ok_and(is_replay) =>
            {
                earlier
            }
            (_, Tried::Status(..=400, _)) => self,
            // The cluster, and not a proxy before it, has used up the key.
            (_, Tried::Status(403..=405, _))
                if key.settles()
                    && self.outcome.as_ref().is_ok_and(|raw| raw.bytes.starts_with(b"{")) =>
            {
                self
            }
            (Some(earlier), _) if key.is_set() && earlier.tried.is_uncertain() => earlier,
            (Some(earlier), Tried::NotSent | Tried::Mismatched)
                if earlier.tried != Tried::NotSent =>
            {
                earlier
            }
            _ => self,
        }
    }
}

/// How one call is repeated.
pub(crate) struct RetryPlan<'a> {
    pub(crate) replay: Replay,
    /// It is repeated after a lost answer, although it is not [`Replay::Safe`].
    pub(crate) repeats: bool,
    /// `None` for a number of attempts.
    pub(crate) until: Option<Instant>,
    pub(crate) attempts: u32,
    pub(crate) avoided: &'static [NodeHealth],
    /// The statuses that are never retried.
    pub(crate) is_answer: &'a (dyn Fn(u16) -> bool + Sync),
    pub(crate) key: KeyUse,
    /// Whether an answer shows that its node serves requests.
    pub(crate) shows_health: bool,
}

impl RetryPlan<'_> {
    pub(crate) fn of(client: &Client, replay: Replay) -> Self {
        Self {
            until: client.shared.deadline.map(|time| Instant::now() + time),
            attempts: client.shared.attempts,
            ..Self::one_round(replay)
        }
    }

    /// Tries each node at most once.
    pub(crate) fn one_round(replay: Replay) -> Self {
        Self {
            replay,
            repeats: false,
            until: None,
            attempts: 1,
            avoided: Replay::Safe.gives_up(),
            is_answer: &|status| status == 429,
            key: KeyUse::Never,
            shows_health: true,
        }
    }

    /// `attempt` gets an address, headers and a timeout, and gives `None` if it cannot send the request again. Also returns
    /// the address that answered.
    pub(crate) async fn run<F: Future<Output = reqwest::Result<Raw>>>(
        &self,
        client: &Client,
        headers: HeaderMap,
        mut attempt: impl FnMut(Url, HeaderMap, Option<Duration>) -> Option<F>,
    ) -> Result<(Raw, String), CallError> {
        let nodes = client.shared.nodes();
        let mut key = WriteKey::new(client, self.key, self.until, headers).await?;
        let replay = key.replay(self.replay);
        let count = u32::try_from(nodes.addresses.len()).unwrap_or(u32::MAX);
        let mut not_before = vec![Instant::now(); nodes.addresses.len()];
        let (mut at, mut made, mut reported) = (nodes.preferred(), 0, None::<Ended>);
        loop {
            if replay != Replay::Safe {
                at = nodes.checked(client, at, self.avoided).await;
            }
            let time = self.attempt_time(client, replay, count);
            let Some(sent) = attempt(nodes.addresses[at].clone(), key.headers(), time) else {
                break;
            };
            let asked = Moment::now();
            let outcome = nodes.guard(client, at, replay.gives_up(), sent).await;
            let ended = Ended::new(outcome.map(|raw| Raw { asked, ..raw }), at);
            if ended.needs_new_key(&key) {
                nodes.answered(at);
                reported = Some(ended);
                match key.replace_used(client).await {
                    true => continue,
                    false => break,
                }
            }
            let tried = ended.tried;
            key.is_pending |= key.is_set() && tried.is_uncertain();
            let is_answer = ended.outcome.as_ref().is_ok_and(|raw| (self.is_answer)(raw.status));
            let is_final = is_answer && !key.is_pending || ended.says(b"cannot be repeated");
            made += 1;
            if let Tried::Status(_, Some(asked)) = tried {
                not_before[at] = Instant::now() + asked + half_random(asked / 4);
            }
            // Quotas are not evaded on other nodes.
            let stays = is_final
                || matches!(tried, Tried::Status(status, _) if !matches!(status, 412 | 503));
            match stays {
                true if !self.shows_health => {}
                true => nodes.answered(at),
                false => at = nodes.leave(at),
            }
            let untried = made < count && !stays;
            let next = (Instant::now() + pause(made, untried)).max(not_before[at]);
            let kept = ended.or(reported, &key);
            // The failure to report decides, so that one misconfigured node does not end a call that waits for others.
            let tried = tried.unless_mismatched(kept.tried);
            reported = Some(kept);
            let repeats = self.repeats || replay == Replay::Safe || key.is_set();
            if is_final || !worth_repeating(tried, repeats, untried, self.until.is_some()) {
                break;
            }
            if !self.wait(next, made < self.attempts.max(count)).await {
                break;
            }
            key.prepare_repetition(client);
        }
        reported.expect("the first attempt is made").report(&nodes.addresses, key.fence).await
    }

    /// Waits for the next attempt, and returns whether there is one.
    async fn wait(&self, next: Instant, has_attempts: bool) -> bool {
        let may_repeat = match self.until {
            Some(until) => next < until,
            None => has_attempts && next < Instant::now() + RETRY_AFTER_MAX * 5 / 4,
        };
        if may_repeat {
            sleep_until(next).await;
        }
        may_repeat
    }

    /// A single address may be a load balancer, whose next choice is better. Other than safe requests may take their time.
    fn attempt_time(&self, client: &Client, replay: Replay, addresses: u32) -> Option<Duration> {
        let until = self.until.filter(|_| replay == Replay::Safe)?;
        let left = until.saturating_duration_since(Instant::now());
        let part = client.shared.deadline.filter(|_| addresses == 1).map_or(left, |time| time / 3);
        Some(left.min(part).min(client.pools.settings.timeout).max(ATTEMPT_TIME_MIN))
    }
}
