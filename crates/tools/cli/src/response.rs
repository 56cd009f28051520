//! Reads and builds the JSON of the API. A missing part counts as empty, except in [`typed`].

use crate::failure::Failure;
use crate::output::plain_text;
use holdfast_client::{CallError, Response};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json};

/// A response that a verdict rests on, as a type of `holdfast-wire`.
pub(crate) fn typed<T: DeserializeOwned>(path: &str, body: &Json) -> Result<T, Failure> {
    holdfast_readiness::parse(path, body).map_err(|why| Failure::local(why.to_string()))
}

/// The `data` object of a response.
pub(crate) fn data_of(response: &Response) -> Json {
    Json::Object(response.data().cloned().unwrap_or_default())
}

/// The elements of an array.
pub(crate) fn elements(array: &Json) -> &[Json] {
    array.as_array().map_or(&[], Vec::as_slice)
}

/// A timestamp for a table, to the second.
pub(crate) fn short_time(time: &Json) -> String {
    time.as_str().unwrap_or("never").chars().take(19).collect()
}

/// A TTL in seconds, in its two largest units. Root tokens need not expire.
pub(crate) fn shown_ttl(seconds: &Json) -> String {
    match seconds.as_u64().unwrap_or_default() {
        0 => "never expires".to_owned(),
        seconds @ ..3600 => format!("{}m {}s", seconds / 60, seconds % 60),
        seconds @ ..86_400 => format!("{}h {}m", seconds / 3600, seconds / 60 % 60),
        seconds => format!("{}d {}h", seconds / 86_400, seconds / 3600 % 24),
    }
}

/// The elements of an array, separated by commas.
pub(crate) fn list(array: &Json) -> String {
    let texts: Vec<_> = elements(array).iter().map(plain_text).collect();
    texts.join(", ")
}

/// The members of an object that are not null, such as the options that the user gave.
pub(crate) fn without_nulls(object: &Json) -> Map<String, Json> {
    let mut members = object.as_object().cloned().unwrap_or_default();
    members.retain(|_, value| !value.is_null());
    members
}

/// Turns status 404 into `None`.
pub(crate) fn optional(answer: Result<Response, CallError>) -> Result<Option<Response>, CallError> {
    match answer {
        Err(error) if error.status() == Some(404) => Ok(None),
        answer => answer.map(Some),
    }
}
