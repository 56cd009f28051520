//! One subscriber: selects the events that it wants and that its token may see.
//!
//! Rights are judged when an event is sent, on a state that is not older than the event. A token
//! that was revoked or has expired ends the subscription within [`CHECK_INTERVAL`].

use super::feed::{Indexed, Part, Place};
use holdfast_access::{Acl, Capability, acl_of_caller};
use holdfast_barrier::{BeginError, Txn};
use holdfast_contract::{
    BoxFuture, Caller, Event, Namespace, News, Notice, Notices, Refusal, Subscription, namespaces,
    pattern,
};
use holdfast_core::index;
use holdfast_core::request::authenticate_token;
use holdfast_types::CanonPath;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use zeroize::Zeroizing;

/// How often the token is checked when there are no events.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum time without a message to an event subscriber. It is then told up to which index there
/// were no events.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// Maximum staleness in milliseconds of a node that serves event subscriptions. Beyond it, the node
/// ends them, so that clients reconnect to another node.
const BEHIND_MS_MAX: u64 = 15_000;
/// Pause between two parts of what happened before, so that a subscriber that is far behind leaves time for others.
const PAUSE: Duration = Duration::from_millis(10);

/// What a subscriber wants.
pub(super) struct Wanted {
    pub(super) subscription: Subscription,
    /// The namespace of the subscription.
    pub(super) namespace: Arc<Namespace>,
}

impl Wanted {
    fn includes(&self, event: &Event) -> bool {
        let Subscription { event_type, path, namespaces, .. } = &self.subscription;
        let Some(below) = event.namespace.strip_prefix(&*self.namespace.path) else {
            return false;
        };
        let mut patterns = namespaces.iter().map(|given| given.trim_matches('/'));
        let in_namespace = below.is_empty()
            || patterns.any(|given| pattern::matches(given, below.trim_end_matches('/')));
        in_namespace
            && pattern::matches(event_type, &event.event_type)
            && is_at_or_below(path, &format!("{below}{}", event.change.secret))
    }
}

fn is_at_or_below(wanted: &str, path: &str) -> bool {
    let rest = path.strip_prefix(wanted.trim_start_matches('/'));
    rest.is_some_and(|rest| {
        wanted.is_empty() || wanted.ends_with('/') || rest.is_empty() || rest.starts_with('/')
    })
}

pub(super) struct Subscriber {
    place: Place,
    wanted: Wanted,
    token: Zeroizing<String>,
    address: Option<IpAddr>,
    /// All events up to this index were taken; `None` if it is unknown what the client has seen.
    seen: Option<u64>,
    ready: VecDeque<Notice>,
    news: watch::Receiver<u64>,
    checked: Option<Instant>,
    /// When the client last got a message.
    told: Instant,
}

impl Notices for Subscriber {
    fn next(&mut self) -> BoxFuture<'_, Result<Notice, Refusal>> {
        Box::pin(async move {
            loop {
                self.news.mark_unchanged();
                let feed = Arc::clone(&self.place.feed);
                let turn = feed.turn(self.seen).await;
                self.take()?;
                drop(turn);
                if let Some(notice) = self.ready.pop_front() {
                    self.told = Instant::now();
                    return Ok(notice);
                }
                if feed.has_more(self.seen) {
                    sleep(PAUSE).await;
                    continue;
                }
                let _no_news = timeout(CHECK_INTERVAL, self.news.changed()).await;
            }
        })
    }
}

impl Subscriber {
    pub(super) fn new(
        place: Place,
        wanted: Wanted,
        (token, address): (Zeroizing<String>, Option<IpAddr>),
    ) -> Self {
        Self {
            news: place.feed.news(),
            seen: wanted.subscription.after,
            place,
            wanted,
            token,
            address,
            ready: VecDeque::new(),
            checked: None,
            told: Instant::now(),
        }
    }

    /// Takes the next events, if all earlier ones were sent.
    fn take(&mut self) -> Result<(), Refusal> {
        let is_due = self.checked.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL);
        if !self.ready.is_empty() {
            // A client that receives slowly must not get these after its token was revoked or this node was sealed.
            return if is_due { self.check().map(drop) } else { Ok(()) };
        }
        let part = match self.seen {
            Some(seen) => self.place.feed.after(seen)?,
            None => Part::Compacted,
        };
        let (wanted, upto) = match part {
            Part::Events(mut events, upto) => {
                events.retain(|(_, event)| self.wanted.includes(event));
                (Some(events), upto)
            }
            Part::Compacted => (None, self.place.feed.applied()?),
        };
        let is_quiet = self.told.elapsed() >= SILENCE_MAX;
        if is_due || is_quiet || wanted.as_ref().is_none_or(|events| !events.is_empty()) {
            self.send(wanted, upto, is_quiet)?;
        }
        self.seen = Some(upto);
        Ok(())
    }

    /// Checks that the caller may still subscribe.
    fn check(&mut self) -> Result<(Txn, Caller, Acl), Refusal> {
        let barrier = self.place.feed.barrier();
        let age_ms = barrier.replica().staleness_ms();
        if age_ms.is_none_or(|age_ms| age_ms > BEHIND_MS_MAX) {
            let text = "this node has no contact to the cluster; use another node";
            return Err(Refusal::Unavailable(text.to_owned()));
        }
        let mut txn = barrier.begin_local().map_err(|why| match why {
            BeginError::Sealed | BeginError::Uninitialized => Refusal::Sealed,
            BeginError::Unavailable(why) => Refusal::Unavailable(why.to_string()),
            BeginError::Storage(fault) => holdfast_barrier::TxnError::Storage(fault).into(),
        })?;
        let (caller, _) = authenticate_token(&mut txn, &self.token, self.address)?;
        let acl = self.check_subscription(&mut txn, &caller)?;
        self.checked = Some(Instant::now());
        Ok((txn, caller, acl))
    }

    /// Prepares messages with the events that the caller may see.
    fn send(
        &mut self,
        events: Option<Vec<Indexed>>,
        upto: u64,
        is_quiet: bool,
    ) -> Result<(), Refusal> {
        let is_first = self.checked.is_none();
        let (mut txn, caller, acl) = self.check()?;
        let history = txn.history()?;
        let notice = |at, news| Notice { index: index::encode_in(at, history), news };
        let Some(mut events) = events else {
            self.ready.push_back(notice(upto, News::Compacted));
            return Ok(());
        };
        events.retain(|(_, event)| may_subscribe(&acl, &event.event_type));
        let visible = visible(&mut txn, &caller, events)?;
        for (number, (at, event)) in visible.iter().enumerate() {
            // A client that continues after an index must get all events of the transaction at this index.
            let is_last = visible.get(number + 1).is_none_or(|(next, _)| next != at);
            let at = if is_last { *at } else { at - 1 };
            let event = Arc::clone(event);
            self.ready.push_back(notice(at, News::Event(event)));
        }
        // The first message tells the client where to continue if the connection breaks.
        if (is_quiet || is_first) && self.ready.is_empty() {
            self.ready.push_back(notice(upto, News::Nothing));
        }
        Ok(())
    }

    /// The caller's rights in the namespace of the subscription, if it may still subscribe.
    fn check_subscription(&self, txn: &mut Txn, caller: &Caller) -> Result<Acl, Refusal> {
        let Wanted { subscription, namespace } = &self.wanted;
        let current = namespaces::by_id(txn, namespace.id)?.ok_or(Refusal::Denied)?;
        namespaces::check_lock(txn, &current)?;
        let acl = acl_of_caller(txn, caller, &current.path)?;
        if may_subscribe(&acl, &subscription.event_type) { Ok(acl) } else { Err(Refusal::Denied) }
    }
}

/// Whether policies allow a type of events, or a pattern. A pattern can include types that are denied, so this is checked for
/// each event too.
fn may_subscribe(acl: &Acl, event_type: &str) -> bool {
    let Ok(path) = CanonPath::parse(&format!("sys/events/subscribe/{event_type}")) else {
        return false;
    };
    // A code was checked when the subscription began.
    let granted = acl.capabilities(&path);
    let (_, approvals) = acl.demands(&path, false, &[Capability::Read]);
    granted.iter().any(|name| matches!(*name, "read" | "root"))
        && approvals.factors.is_empty()
        && !acl.denies(path.as_str())
}

/// The events that a caller may see now.
fn visible(txn: &mut Txn, caller: &Caller, events: Vec<Indexed>) -> Result<Vec<Indexed>, Refusal> {
    let mut rights: BTreeMap<String, Option<Acl>> = BTreeMap::new();
    let mut visible = Vec::new();
    for (at, event) in events {
        if !rights.contains_key(&event.namespace) {
            let acl = match acl_of_caller(txn, caller, &event.namespace) {
                Ok(acl) => Some(acl),
                Err(Refusal::Denied) => None,
                Err(other) => return Err(other),
            };
            rights.insert(event.namespace.clone(), acl);
        }
        let acl = rights.get(&event.namespace).and_then(Option::as_ref);
        let change = &event.change;
        let is_visible = acl.is_some_and(|acl| {
            let path = CanonPath::parse(change.data_path.trim_end_matches('/'));
            path.is_ok_and(|path| acl.allows_event(&path, &event.event_type))
                && !acl.denies(&change.path)
        });
        if is_visible {
            visible.push((at, event));
        }
    }
    Ok(visible)
}

#[cfg(test)]
mod tests {
    use super::is_at_or_below;

    #[test]
    fn path_selects_a_secret_and_those_below() {
        for (wanted, path, expected) in [
            ("", "secret/a", true),
            ("secret/", "secret/a", true),
            ("secret", "secret/a", true),
            ("/secret/a", "secret/a", true),
            ("secret/a", "secret/a/b", true),
            ("secret/a/", "secret/a", false),
            ("secret/a", "secret/ab", false),
        ] {
            assert_eq!(is_at_or_below(wanted, path), expected, "{wanted} {path}");
        }
    }
}
