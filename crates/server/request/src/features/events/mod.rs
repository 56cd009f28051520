//! Subscriptions to changes (`sys/events/subscribe`).
//!
//! Nothing is written for events. While anybody subscribes, one task per node derives them from the
//! log entries that the node has applied (`feed`), and each subscriber takes those that its token
//! may see (`subscriber`). So a node that is behind sends late, and a subscriber that is slow holds
//! up nobody. A subscriber can continue on any node, as far back as its log goes. Where it does
//! not, the subscriber gets an explicit message.

mod feed;
pub(crate) mod routes;
mod subscriber;

pub(crate) use feed::Feed;

use holdfast_contract::{Namespace, Notices, Refusal, Subscription};
use holdfast_core::request::Request;
use holdfast_core::tenants::Tenant;
use std::sync::Arc;
use subscriber::{Subscriber, Wanted};

/// Begins to send events. The caller has checked the route's guard.
pub(crate) fn subscribe(
    feed: &Arc<Feed>,
    subscription: Subscription,
    request: &Request,
    namespace: &Arc<Namespace>,
) -> Result<Box<dyn Notices>, Refusal> {
    let token = request.token.clone().ok_or(Refusal::Denied)?;
    let place = feed.join(&token, Tenant::at(&namespace.path))?;
    let wanted = Wanted { subscription, namespace: Arc::clone(namespace) };
    let client = (token.into(), request.client.ip());
    Ok(Box::new(Subscriber::new(place, wanted, client)))
}
