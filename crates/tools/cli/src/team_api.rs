//! Lets the tasks of `holdfast-team` call the API with a session.

use crate::failure::Failure;
use crate::output::printable;
use crate::response::data_of;
use crate::session::Session;
use holdfast_client::Request;
use holdfast_team::{ApiCall, TeamApi};
use serde_json::Value as Json;

impl TeamApi for Session {
    type Error = Failure;

    async fn send(&self, call: ApiCall<'_>) -> Result<Json, Failure> {
        let mut request = match (call.method, call.body) {
            (_, Some(body)) => Request::post(call.path, body),
            ("LIST", None) => Request::list(call.path),
            ("DELETE", None) => Request::delete(call.path),
            (_, None) => Request::get(call.path),
        };
        for (name, value) in call.query {
            request = request.query(name, value);
        }
        match self.client.call(request).await {
            // The task expects that, so it needs no explanation.
            Err(error) if error.status() == Some(404) && call.method != "POST" => {
                Err(self.failure(error))
            }
            result => Ok(data_of(&self.answered(call.path, result).await?)),
        }
    }

    fn describe(failure: &Failure) -> (Option<u16>, String) {
        (failure.status, failure.first_line())
    }

    fn refusal(input: &str, text: &str) -> Failure {
        Failure::local(printable(&match input {
            "" => text.to_owned(),
            "name" => format!("the name {text}"),
            "group" => format!("group {text}"),
            flag => format!("--{flag} {text}"),
        }))
    }
}
