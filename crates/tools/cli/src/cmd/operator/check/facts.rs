//! The CLI's access to the cluster, for the checks and the health model.

use crate::failure::Failure;
use crate::response::optional;
use crate::session::Session;
use holdfast_client::Request;
use holdfast_readiness::{FactSource, Unknown};
use serde_json::Value as Json;
use std::time::Duration;

/// Longest wait for the answer of a particular node. It may ask other systems meanwhile.
const ANSWER_TIME: Duration = Duration::from_secs(15);

impl FactSource for Session {
    async fn get(
        &self,
        address: Option<&str>,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Option<Json>, String> {
        let mut request = Request::get(path);
        for (name, value) in query {
            request = request.query(name, *value);
        }
        let answer = match address {
            None => self.client.call(request).await,
            Some(address) => {
                let client = self.client_of(address).map_err(|failure| failure.first_line())?;
                let answer = tokio::time::timeout(ANSWER_TIME, client.call(request)).await;
                answer.map_err(|_| "no answer in time")?
            }
        };
        let found = optional(answer).map_err(|error| self.failure(error).first_line())?;
        Ok(found.map(|found| found.body.unwrap_or_default()))
    }
}

impl From<Unknown> for Failure {
    fn from(why: Unknown) -> Self {
        Self::local(why.to_string())
    }
}
