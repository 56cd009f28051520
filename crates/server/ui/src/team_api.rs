//! Lets the tasks of `holdfast-team` call the API with a session.

use crate::api::{Ask, Client, Failure};
use holdfast_team::{ApiCall, TeamApi};
use serde_json::Value as Json;

impl TeamApi for Client<'_> {
    type Error = Failure;

    async fn send(&self, call: ApiCall<'_>) -> Result<Json, Failure> {
        let mut ask = Ask::new(call.method, call.path);
        for (name, value) in call.query {
            ask = ask.query(name, value);
        }
        if let Some(body) = call.body {
            ask = ask.body(body);
        }
        Ok(Client::send(self, ask).await?["data"].take())
    }

    fn describe(failure: &Failure) -> (Option<u16>, String) {
        (Some(failure.status), failure.text())
    }

    fn refusal(input: &str, text: &str) -> Failure {
        if input.is_empty() { Failure::invalid(text) } else { Failure::field(input, text) }
    }
}
