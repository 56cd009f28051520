//! Calls of the node's HTTP API.

use crate::reply::{Reply, attachment};
use crate::text::elements;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Extensions, HeaderValue, Method, Request, Response, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value as Json, json};
use url::form_urlencoded;

/// The HTTP API of the node that serves the UI.
pub trait Api: Send + Sync {
    /// Answers a request for a path below `/v1/`, as if the browser had sent it.
    fn call(&self, request: Request<Bytes>) -> BoxFuture<'_, Response<Bytes>>;
}

/// Marks a request for the [`Api`] whose body is the file in the browser's form.
#[derive(Clone, Copy)]
pub struct Upload;

/// Marks a request for the [`Api`] whose response can be a file of any size. If it is one, the response has this mark and no
/// body: that becomes the body of the UI's response, if the UI marks it too.
#[derive(Clone, Copy)]
pub struct Download;

/// The status of a [`Failure`] for a request that a control group holds.
const HELD: u16 = 202;
/// The header that asks for a wrapped response.
const WRAP_TTL: &str = "x-vault-wrap-ttl";
/// What has to be encoded in a path. Slashes separate its components, which never contain any.
const PATH: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'/').remove(b'_').remove(b'~');

/// Encodes a path for an address.
pub(crate) fn encoded(path: &str) -> String {
    utf8_percent_encode(path, PATH).to_string()
}

/// Why the API refused a request. The texts never contain a value from it.
pub(crate) struct Failure {
    pub(crate) status: u16,
    pub(crate) errors: Vec<String>,
    /// `data` of the response: a deleted version of a secret has its metadata there. An OAuth error as a whole.
    pub(crate) data: Json,
    /// The method and the path of a request that got a 403.
    pub(crate) denied: Option<Box<(&'static str, String)>>,
}

impl Failure {
    /// A refusal by the UI itself.
    pub(crate) fn invalid(text: &str) -> Self {
        Self { status: 400, errors: vec![text.to_owned()], data: Json::Null, denied: None }
    }

    /// A refusal by the UI that a form shows at a field.
    pub(crate) fn field(name: &str, text: &str) -> Self {
        Self::invalid(&format!("field \"{name}\": {text}"))
    }

    pub(crate) fn no_page() -> Self {
        Self { status: 404, ..Self::invalid("There is no such page.") }
    }

    /// Whether the request waits for approval. `data` is then `wrap_info` of the response.
    pub(crate) const fn is_held(&self) -> bool {
        self.status == HELD
    }

    pub(crate) const fn is_denied(&self) -> bool {
        self.status == 403
    }

    pub(crate) const fn is_missing(&self) -> bool {
        self.status == 404
    }

    pub(crate) fn is_sealed(&self) -> bool {
        self.status == 503 && self.errors.iter().any(|text| text == "Vault is sealed")
    }

    /// The text for the user.
    pub(crate) fn text(&self) -> String {
        // `field "ttl": must be a duration` is about a field that has another label on the page.
        let plain = |text: &String| {
            let about_field = text.strip_prefix("field \"");
            about_field.map_or_else(|| text.clone(), |text| text.replacen('"', "", 1))
        };
        if !self.errors.is_empty() {
            let errors: Vec<String> = self.errors.iter().map(plain).collect();
            return errors.join("; ");
        }
        let text = match self.status {
            404 => "There is nothing at this path.",
            _ => "The request failed.",
        };
        text.to_owned()
    }
}

/// A response that can be a file.
pub(crate) enum Answer {
    Json(Json),
    File(Reply),
}

/// The API, with the token and the namespace of a session.
#[derive(Clone, Copy)]
pub(crate) struct Client<'a> {
    pub(crate) api: &'a dyn Api,
    pub(crate) token: &'a str,
    pub(crate) namespace: &'a str,
}

/// A request for the API.
pub(crate) struct Ask<'a> {
    method: &'static str,
    path: &'a str,
    query: Vec<(&'a str, String)>,
    body: Option<Json>,
    headers: Vec<(&'static str, String)>,
    marks: Extensions,
}

impl<'a> Ask<'a> {
    pub(crate) fn new(method: &'static str, path: &'a str) -> Self {
        Self {
            method,
            path,
            query: Vec::new(),
            body: None,
            headers: Vec::new(),
            marks: Extensions::new(),
        }
    }

    pub(crate) fn query(mut self, name: &'a str, value: impl ToString) -> Self {
        self.query.push((name, value.to_string()));
        self
    }

    /// Selects a version of a secret. The current one, 0, needs no parameter, which a policy could deny.
    pub(crate) fn version(self, number: u64) -> Self {
        match number {
            0 => self,
            number => self.query("version", number),
        }
    }

    pub(crate) fn body(mut self, body: Json) -> Self {
        self.body = Some(body);
        self
    }

    /// Sends the file in the browser's form as the body, while it arrives. This works once.
    pub(crate) fn upload(mut self) -> Self {
        self.marks.insert(Upload);
        self
    }

    /// Stores the response for one reader, in place of returning it.
    pub(crate) fn wrapped(mut self, ttl: &str) -> Self {
        self.headers.push((WRAP_TTL, ttl.to_owned()));
        self
    }

    /// Accepts this node's own state, so that the page also works without a leader.
    pub(crate) fn stale(mut self) -> Self {
        self.headers.push(("x-holdfast-consistency", "stale".to_owned()));
        self
    }

    fn request(self, client: &Client<'_>) -> Option<Request<Bytes>> {
        let mut uri = format!("/v1/{}", encoded(self.path));
        if !self.query.is_empty() {
            let mut query = form_urlencoded::Serializer::new(String::new());
            query.extend_pairs(&self.query);
            uri = format!("{uri}?{}", query.finish());
        }
        let mut request =
            Request::builder().method(Method::from_bytes(self.method.as_bytes()).ok()?).uri(uri);
        for (name, value) in
            [("x-vault-token", client.token), ("x-vault-namespace", client.namespace)]
        {
            if !value.is_empty() {
                request = request.header(name, HeaderValue::from_bytes(value.as_bytes()).ok()?);
            }
        }
        for (name, value) in self.headers {
            request = request.header(name, value.as_bytes());
        }
        let body = match self.body {
            Some(body) => {
                let kind = match self.method {
                    "PATCH" => "application/merge-patch+json",
                    _ => "application/json",
                };
                request = request.header("content-type", kind);
                Bytes::from(body.to_string())
            }
            None => Bytes::new(),
        };
        let mut request = request.body(body).ok()?;
        *request.extensions_mut() = self.marks;
        Some(request)
    }
}

impl<'a> Client<'a> {
    /// Sends a request and returns the whole body of the response.
    pub(crate) async fn send(&self, ask: Ask<'_>) -> Result<Json, Failure> {
        Ok(self.exchange(ask).await?.unwrap_or_default())
    }

    /// `None` if the response is a [`Download`].
    async fn exchange(&self, ask: Ask<'_>) -> Result<Option<Json>, Failure> {
        let wraps = ask.headers.iter().any(|(name, _)| *name == WRAP_TTL);
        let (method, path) = (ask.method, ask.path);
        let Some(request) = ask.request(self) else {
            return Err(Failure::invalid(
                "The path or the token has characters that are not allowed.",
            ));
        };
        let response = self.api.call(request).await;
        let status = response.status();
        let mut body: Json = serde_json::from_slice(response.body()).unwrap_or_default();
        if status.is_success() && !wraps && body["wrap_info"].is_object() {
            return Err(Failure {
                status: HELD,
                errors: vec![
                    "This needs the approval of others, and nothing was done yet.".to_owned(),
                ],
                data: body["wrap_info"].take(),
                denied: None,
            });
        }
        if status.is_success() {
            let is_file = response.extensions().get::<Download>().is_some();
            return Ok((!is_file).then_some(body));
        }
        let errors = elements(&body["errors"]).iter().filter_map(Json::as_str);
        Err(Failure {
            status: status.as_u16(),
            errors: errors.map(str::to_owned).collect(),
            data: if body["error"].is_string() { body } else { body["data"].take() },
            denied: (status == StatusCode::FORBIDDEN).then(|| Box::new((method, path.to_owned()))),
        })
    }

    /// Passes a response on to the browser as a file, while it arrives. `name` has only letters, digits and `-_.`.
    pub(crate) async fn download(&self, ask: Ask<'_>, name: &str) -> Result<Reply, Failure> {
        match self.fetch(ask, name).await? {
            Answer::File(reply) => Ok(reply),
            Answer::Json(_) => Err(Failure::invalid("The response is not a file.")),
        }
    }

    /// The same, unless the response is JSON.
    pub(crate) async fn fetch(&self, mut ask: Ask<'_>, name: &str) -> Result<Answer, Failure> {
        ask.marks.insert(Download);
        if let Some(body) = self.exchange(ask).await? {
            return Ok(Answer::Json(body));
        }
        let mut reply = attachment(name, Bytes::new());
        reply.extensions_mut().insert(Download);
        Ok(Answer::File(reply))
    }

    /// Reads a path. Returns `data` of the response.
    pub(crate) async fn read(&self, path: &str) -> Result<Json, Failure> {
        Ok(self.send(Ask::new("GET", path)).await?["data"].take())
    }

    /// Writes to a path. Returns the whole body of the response.
    pub(crate) async fn write(&self, path: &str, body: Json) -> Result<Json, Failure> {
        self.send(Ask::new("POST", path).body(body)).await
    }

    /// Deletes a path.
    pub(crate) async fn delete(&self, path: &str) -> Result<(), Failure> {
        self.send(Ask::new("DELETE", path)).await.map(drop)
    }

    /// Lists the names below a path. Nothing there is an empty list.
    pub(crate) async fn list(&self, path: &str) -> Result<Vec<String>, Failure> {
        Ok(names(&self.listing(Ask::new("LIST", path)).await?))
    }

    /// Sends a request for a list. Returns `data` of the response; null if there is nothing.
    pub(crate) async fn listing(&self, ask: Ask<'_>) -> Result<Json, Failure> {
        match self.send(ask).await {
            Ok(mut body) => Ok(body["data"].take()),
            Err(failure) if failure.is_missing() => Ok(Json::Null),
            Err(failure) => Err(failure),
        }
    }

    /// The capabilities of the session's policies, by their patterns. Null if the session may not ask.
    pub(crate) async fn patterns(&self) -> Json {
        self.read("sys/internal/ui/resultant-acl")
            .await
            .map(|mut acl| acl["patterns"].take())
            .unwrap_or_default()
    }

    /// What the session may do on each path.
    pub(crate) async fn capabilities(&self, paths: &[&str]) -> Vec<Vec<String>> {
        let answer = self
            .write("sys/capabilities-self", json!({ "paths": paths }))
            .await
            .unwrap_or_default();
        let of = |path: &&str| -> Vec<String> {
            // Without an answer, the page offers everything, and the API decides.
            let Some(granted) = answer["data"][*path].as_array() else {
                return vec!["root".to_owned()];
            };
            granted.iter().filter_map(Json::as_str).map(str::to_owned).collect()
        };
        paths.iter().map(of).collect()
    }
}

/// The names in a list.
pub(crate) fn names(data: &Json) -> Vec<String> {
    elements(&data["keys"]).iter().filter_map(Json::as_str).map(str::to_owned).collect()
}

/// Whether one of these capabilities, or all, are granted.
pub(crate) fn grants(granted: &[String], wanted: &[&str]) -> bool {
    let mut granted = granted.iter().map(String::as_str);
    granted.any(|granted| granted == "root" || wanted.contains(&granted))
}

/// The status of a page that shows a failure.
pub(crate) fn status_of(failure: &Failure) -> StatusCode {
    StatusCode::from_u16(failure.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}
