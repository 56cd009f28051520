//! The leases and tokens that templates have created.

use super::Failed;
use holdfast_client::{Client, Token};
use parking_lot::Mutex as Cell;
use serde_json::{Value as Json, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// What keeps a secret valid. Clones share the end.
#[derive(Clone)]
pub(crate) struct Lease {
    pub(super) id: String,
    /// The secret is this token, which renews itself.
    pub(super) token: Option<Token>,
    pub(super) renewable: bool,
    /// The first duration. When renewals give less than half of it, the lease is near its end.
    pub(super) first: Duration,
    ends: Arc<Cell<Instant>>,
}

impl Lease {
    /// When it ends, after the last renewal.
    pub(crate) fn ends(&self) -> Instant {
        *self.ends.lock()
    }

    pub(super) fn ends_in(&self, time: Duration) {
        *self.ends.lock() = Instant::now() + time;
    }
}

/// Renews a lease and returns its new duration; `None` if the secret has to be read again.
pub(super) async fn renew(
    client: &Client,
    lease: Option<&Lease>,
) -> Result<Option<Duration>, Failed> {
    let Some(lease) = lease.filter(|lease| lease.renewable) else {
        return Ok(None);
    };
    let renewed = if let Some(token) = &lease.token {
        let client = client.with_token(token.clone());
        let renewed = client.token_auth().renew_self().await;
        renewed.map(|auth| auth.lease_duration)
    } else {
        let body = json!({ "lease_id": lease.id, "increment": lease.first.as_secs() });
        let renewed = client.write("sys/leases/renew", body).await;
        renewed.map(|secret| secret.map_or(0, |secret| secret.lease_duration))
    };
    match renewed {
        Ok(seconds) => {
            let time = Duration::from_secs(seconds);
            lease.ends_in(time);
            Ok(Some(time).filter(|time| *time * 2 >= lease.first))
        }
        Err(error) if error.status().is_some_and(|status| status < 500) => {
            lease.ends_in(Duration::ZERO);
            Ok(None)
        }
        Err(error) => Err(Failed::Call(error)),
    }
}

pub(super) fn lease_of(body: &Json) -> Option<Lease> {
    let token = body["auth"]["client_token"].as_str().map(Token::new);
    let (id, granted) = match token {
        Some(_) => ("", &body["auth"]),
        None => (body["lease_id"].as_str().filter(|id| !id.is_empty())?, body),
    };
    let first = match Duration::from_secs(granted["lease_duration"].as_u64()?) {
        Duration::ZERO if token.is_some() => return None,
        first => first,
    };
    Some(Lease {
        id: id.to_owned(),
        token,
        renewable: granted["renewable"].as_bool().unwrap_or(false),
        first,
        ends: Arc::new(Cell::new(Instant::now() + first)),
    })
}
