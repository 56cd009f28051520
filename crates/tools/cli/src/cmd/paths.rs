//! `holdfast read | write | patch | list | delete | path-help PATH`: direct access to any API path.

use crate::failure::Failure;
use crate::input;
use crate::output::{one_line, plain_text};
use crate::response::data_of;
use crate::session::Session;
use crate::vault;
use clap::Args;
use holdfast_client::{Request, Response};
use serde_json::{Map, Value as Json};

/// Read data from an API path.
#[derive(Args)]
pub(crate) struct Read {
    /// API path without /v1/.
    path: String,
    /// Query parameters as key=value.
    query: Vec<String>,
    /// Print only this field, without formatting.
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
}

#[derive(Args)]
pub(crate) struct Write {
    /// API path without /v1/.
    path: String,
    /// Fields as key=value, key=@file or key=- (standard input), or JSON as @file.json or -.
    data: Vec<String>,
    /// Allow a write without data.
    #[arg(long, short = 'f')]
    force: bool,
    /// Print only this field of the response, without formatting.
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
}

/// List the keys below an API path.
#[derive(Args)]
pub(crate) struct List {
    /// API path without /v1/.
    path: String,
    /// List recursively.
    #[arg(long)]
    recursive: bool,
    /// Also show the properties of each key, if the path returns them.
    #[arg(long)]
    detailed: bool,
}

/// Delete the data at an API path.
#[derive(Args)]
pub(crate) struct Delete {
    /// API path without /v1/.
    path: String,
    /// Query parameters as key=value.
    query: Vec<String>,
    /// Print only this field of the response, without formatting.
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
}

/// Show the server's help for an API path or a mount.
#[derive(Args)]
pub(crate) struct PathHelp {
    /// API path without /v1/.
    path: String,
}

impl Read {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let request = with_query(Request::get(&session.dialect().path(&self.path)), &self.query)?;
        if !session.out.is_raw() || self.field.is_some() {
            let response = session.read(request).await?;
            return print_response(session, &response, self.field.as_deref());
        }
        let mut download = session.client.download_with(&request).await?;
        while let Some(part) = download.next().await? {
            session.out.bytes(&part)?;
        }
        session.out.bytes(if session.is_vault() { b"\n" } else { b"" })
    }
}

impl Write {
    /// `request` is [`Request::post`] or [`Request::patch`].
    pub(crate) async fn run(
        self,
        session: &Session,
        request: fn(&str, Json) -> Request,
    ) -> Result<(), Failure> {
        if self.data.is_empty() && !self.force {
            return Err(Failure::local(
                "no data: pass key=value, @file.json or -, or use --force to write without data",
            ));
        }
        let (path, body) =
            (&session.dialect().path(&self.path), input::object(&self.data, session.dialect())?);
        let response = session.call(request(path, body.into())).await?;
        if is_empty(&response) {
            return confirm_write(session, &format!("Written: {path}"), path);
        }
        print_response(session, &response, self.field.as_deref())
    }
}

impl List {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        list(session, &session.dialect().path(&self.path), self.recursive, self.detailed).await
    }
}

impl Delete {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let path = &session.dialect().path(&self.path);
        let response = session.call(with_query(Request::delete(path), &self.query)?).await?;
        let is_table = !session.is_vault() && !session.out.is_json() && self.field.is_none();
        if response.body.is_none() || is_table && is_empty(&response) {
            return confirm_delete(session, &format!("Deleted (if it existed): {path}"), path);
        }
        print_response(session, &response, self.field.as_deref())
    }
}

impl PathHelp {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let request = Request::get(self.path.trim_matches('/')).query("help", "1");
        let body = session.call(request).await?.body.unwrap_or_default();
        match (session.out.is_json(), session.is_vault()) {
            (true, true) => session.out.json(&body["openapi"]),
            (true, false) => session.out.json(&body),
            (false, _) => session.out.line(&plain_text(&body["help"])),
        }
    }
}

/// Prints `text`, or Vault's confirmation of a write to this API path.
pub(crate) fn confirm_write(session: &Session, text: &str, path: &str) -> Result<(), Failure> {
    session.out.changed(text, &format!("Data written to: {path}"))
}

/// Prints `text`, or Vault's confirmation of a delete at this API path.
pub(crate) fn confirm_delete(session: &Session, text: &str, path: &str) -> Result<(), Failure> {
    let of_vault = format!("Data deleted (if it existed) at: {path}");
    session.out.changed(text, &of_vault)
}

/// Lists a path and prints the keys.
pub(crate) async fn list(
    session: &Session,
    path: &str,
    recursive: bool,
    detailed: bool,
) -> Result<(), Failure> {
    let request = if recursive { Request::scan(path) } else { Request::list(path) };
    if session.is_vault() {
        let response = session.find(request).await?;
        return vault::listings::keys(session.out, path, response.as_ref(), detailed);
    }
    let response = session.call(request).await?;
    if detailed && !session.out.is_json() {
        return vault::listings::key_table(session.out, &data_of(&response), true);
    }
    print_keys(session, &response)
}

fn with_query(request: Request, pairs: &[String]) -> Result<Request, Failure> {
    let pairs = input::text_pairs(pairs, "a query parameter")?;
    Ok(pairs.iter().fold(request, |request, (name, value)| request.query(name, plain_text(value))))
}

/// Prints the keys of a list response.
pub(crate) fn print_keys(session: &Session, response: &Response) -> Result<(), Failure> {
    if session.out.is_json() {
        return session.out.body(response.body.as_ref());
    }
    let rows: Vec<Vec<String>> = response.keys().into_iter().map(|key| vec![key]).collect();
    session.out.table(&["Keys"], &rows)
}

/// Prints one field without formatting, for scripts.
pub(crate) fn print_field(
    session: &Session,
    data: &Map<String, Json>,
    name: &str,
) -> Result<(), Failure> {
    let missing = || {
        let names: Vec<&str> = data.keys().map(String::as_str).collect();
        let names = one_line(&names.join(", "));
        Failure::local(format!("the response has no field \"{name}\"; it has: {names}"))
    };
    print_value(session, data.get(name).ok_or_else(missing)?)
}

fn print_value(session: &Session, value: &Json) -> Result<(), Failure> {
    if session.out.is_json() {
        session.out.json(value)
    } else {
        session.out.value(&plain_text(value))
    }
}

/// Sends a request and prints the whole response.
pub(super) async fn show(session: &Session, request: Request) -> Result<(), Failure> {
    print_response(session, &session.call(request).await?, None)
}

/// Prints any response: its lease, data and token, or the whole body if it has none of them.
pub(crate) fn print_response(
    session: &Session,
    response: &Response,
    only: Option<&str>,
) -> Result<(), Failure> {
    if session.is_vault() && response.text.is_none() {
        return vault::secret::print(session.out, response, only);
    }
    let body = response.body.as_ref();
    let parts = ["data", "auth", "wrap_info"]
        .map(|part| body.and_then(|body| body.get(part)).and_then(Json::as_object));
    if let Some(name) = only {
        let whole = body.and_then(Json::as_object);
        let found =
            parts.into_iter().chain([whole]).flatten().find(|object| object.contains_key(name));
        let special = body.and_then(|body| vault::secret::special_field(body, name));
        if let (None, Some(value)) = (found, special) {
            return print_value(session, value);
        }
        let first = parts.into_iter().flatten().find(|part| !part.is_empty());
        return print_field(session, found.or(first).unwrap_or(&Map::new()), name);
    }
    if let Some(text) = &response.text {
        return session.out.document(text.trim_end());
    }
    if session.out.is_json() {
        return session.out.body(body);
    }
    let mut fields = body.map(lease_fields).unwrap_or_default();
    fields.extend(parts.into_iter().flatten().flat_map(Map::clone));
    if fields.is_empty() && parts == [None, None, None] {
        fields = body.and_then(Json::as_object).cloned().unwrap_or_default();
    }
    session.out.pairs(&fields)
}

/// Whether a response has no content, apart from warnings, which were already printed.
pub(crate) fn is_empty(response: &Response) -> bool {
    let is_empty = |body: &Json| {
        let mut parts = ["data", "auth", "wrap_info"].iter();
        body.get("request_id").is_some() && parts.all(|part| body[*part].is_null())
    };
    response.text.is_none() && response.body.as_ref().is_none_or(is_empty)
}

/// The lease of a response, under the names that Vault's CLI prints.
fn lease_fields(body: &Json) -> Map<String, Json> {
    let has_lease = body.get("lease_id").and_then(Json::as_str).is_some_and(|id| !id.is_empty());
    let labels = [
        ("lease_id", "lease_id"),
        ("lease_duration", "lease_duration"),
        ("renewable", "lease_renewable"),
    ];
    let field = |(name, label): (&str, &str)| Some((label.to_owned(), body.get(name)?.clone()));
    labels.into_iter().filter(|_| has_lease).filter_map(field).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn lease_fields_are_empty_without_a_lease() {
        let body = json!({ "lease_id": "", "lease_duration": 0, "renewable": false });
        assert!(lease_fields(&body).is_empty());
        let body = json!({ "lease_id": "db/creds/r/x", "lease_duration": 60, "renewable": true });
        let expected =
            json!({ "lease_id": "db/creds/r/x", "lease_duration": 60, "lease_renewable": true });
        assert_eq!(Json::Object(lease_fields(&body)), expected);
    }
}
