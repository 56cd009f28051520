//! Live values that follow the password of a static role.

use super::value::{FETCH_INTERVAL_MIN, Live, LiveSource};
use crate::client::Client;
use crate::conversions::decode;
use crate::database::DatabaseAccount;
use crate::expiry::{Expiry, Moment};
use crate::request::{Consistency, Request};
use crate::retry::half_random;
use crate::sdk_error::SdkError;
use serde_json::{Map, Value as Json};
use std::time::Duration;

/// The server rounds the time until a rotation down to seconds, and reports zero while one is overdue.
const ROUNDING: Duration = Duration::from_secs(1);

/// The time until the credential in the data of a response is rotated, if it is that of a static role.
pub(crate) fn rotation_in(data: &Map<String, Json>) -> Option<Duration> {
    let is_set =
        |name| data.get(name).is_some_and(|value| !value.is_null() && value != 0 && value != "");
    let ttl = data.get("ttl")?.as_u64().map(Duration::from_secs);
    ttl.filter(|_| is_set("rotation_period") || is_set("rotation_schedule"))
}

pub(crate) struct RotatedSource {
    client: Client,
    request: Request,
    last: Option<DatabaseAccount>,
    expiry: Expiry,
    /// When it is read again.
    due: (Moment, Duration),
}

impl RotatedSource {
    pub(crate) async fn start(
        client: &Client,
        request: Request,
    ) -> Result<Live<DatabaseAccount>, SdkError> {
        let source = Self {
            client: client.with_wrap_ttl(""),
            request: request.consistency(Consistency::Linearizable),
            last: None,
            expiry: Expiry::default(),
            due: (Moment::now(), Duration::ZERO),
        };
        Live::start(client, source).await
    }
}

impl LiveSource for RotatedSource {
    type Value = DatabaseAccount;

    async fn fetch(&mut self) -> Result<Option<DatabaseAccount>, SdkError> {
        let last = self.last.take();
        let (data, grant) = self.client.granted::<Json>(self.request.clone(), "/data").await?;
        let account: DatabaseAccount = decode(&data)?;
        let is_same = !self.expiry.has_passed()
            && last.is_some_and(|last| {
                last.username == account.username
                    && last.password.expose() == account.password.expose()
            });
        let ttl = data.as_object().and_then(rotation_in).unwrap_or(Duration::MAX);
        // Not the former one, which would prolong the former password.
        self.expiry = Expiry::default();
        self.expiry.set(grant.asked, ttl.max(ROUNDING));
        // No event reports a manual rotation.
        let wait = half_random(self.client.shared.poll_interval);
        self.due = (grant.asked, wait.min(ttl.saturating_sub(FETCH_INTERVAL_MIN)));
        self.last = Some(account.clone());
        Ok((!is_same).then_some(account))
    }

    async fn outdated(&mut self) {
        self.due.0.passed_by(self.due.1).await;
    }

    fn ends(&self) -> Vec<Expiry> {
        vec![self.expiry.clone()]
    }
}
