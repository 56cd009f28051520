//! The calls of the API, which the CLI and the web UI each send in their own way.

use serde::de::DeserializeOwned;
use serde_json::Value as Json;

/// A request. Its path has no `/v1/`, and is not encoded. No `Debug`: the body may hold a secret.
pub struct ApiCall<'a> {
    /// `GET`, `LIST`, `POST` or `DELETE`.
    pub method: &'static str,
    pub path: &'a str,
    pub query: Vec<(&'static str, String)>,
    pub body: Option<Json>,
}

impl<'a> ApiCall<'a> {
    pub(crate) const fn new(method: &'static str, path: &'a str) -> Self {
        Self { method, path, query: Vec::new(), body: None }
    }

    pub(crate) fn query(mut self, name: &'static str, value: &str) -> Self {
        self.query.push((name, value.to_owned()));
        self
    }
}

/// The API with the caller's token and namespace.
#[expect(async_fn_in_trait, reason = "the CLI's futures need not be `Send`")]
pub trait TeamApi {
    type Error;

    /// Returns `data` of the response. A response that waits for approval is an error.
    async fn send(&self, call: ApiCall<'_>) -> Result<Json, Self::Error>;
    /// The HTTP status of an error, if the server has answered, and its message.
    fn describe(error: &Self::Error) -> (Option<u16>, String);
    /// An error of the task itself. `input` names the flag or form field that is wrong, or is empty.
    fn refusal(input: &str, text: &str) -> Self::Error;
}

pub(crate) fn has_status<A: TeamApi>(error: &A::Error, status: u16) -> bool {
    A::describe(error).0 == Some(status)
}

/// Sends a call that finds nothing with 404.
pub(crate) async fn find<A: TeamApi>(api: &A, call: ApiCall<'_>) -> Result<Option<Json>, A::Error> {
    match api.send(call).await {
        Err(error) if has_status::<A>(&error, 404) => Ok(None),
        found => found.map(Some),
    }
}

pub(crate) async fn read<A: TeamApi>(api: &A, path: &str) -> Result<Option<Json>, A::Error> {
    find(api, ApiCall::new("GET", path)).await
}

pub(crate) async fn write<A: TeamApi>(api: &A, path: &str, body: Json) -> Result<Json, A::Error> {
    api.send(ApiCall { body: Some(body), ..ApiCall::new("POST", path) }).await
}

/// The mounts in which the caller has rights: those of `auth` and of `secret`, by their paths with a trailing slash.
pub(crate) async fn visible_mounts<A: TeamApi>(api: &A) -> Result<Json, A::Error> {
    api.send(ApiCall::new("GET", "sys/internal/ui/mounts")).await
}

/// The caller's resultant ACL. Null if the caller may not read it.
pub(crate) async fn own_rights<A: TeamApi>(api: &A) -> Json {
    api.send(ApiCall::new("GET", "sys/internal/ui/resultant-acl")).await.unwrap_or_default()
}

/// A response that a verdict rests on, as a type of `holdfast-wire`.
pub(crate) fn typed<A: TeamApi, T: DeserializeOwned>(
    path: &str,
    data: &Json,
) -> Result<T, A::Error> {
    holdfast_readiness::parse(path, data).map_err(|why| A::refusal("", &why.to_string()))
}

pub(crate) fn text(value: &Json) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn elements(value: &Json) -> &[Json] {
    value.as_array().map_or(&[], Vec::as_slice)
}
