//! Requests, before and after decoding.

use crate::admission::RequestSlot;
use crate::field::Value;
use crate::parts::Upload;
use crate::refusal::Refusal;
use crate::route::Operation;
use holdfast_types::CanonPath;
use http::{HeaderMap, HeaderValue};
use serde_json::{Map, Value as Json};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A request from the HTTP layer to the request pipeline. Sizes are limited and the syntax is checked; the content is
/// not.
///
/// Has no `Debug`, because it contains the token and the body.
pub struct Incoming {
    /// A unique id for the response and logs.
    pub request_id: String,
    /// The operation.
    pub operation: Operation,
    /// The path without `/v1/`.
    pub path: CanonPath,
    /// The value of the namespace header, empty for the root namespace.
    pub namespace: String,
    /// The client's token.
    pub token: Option<String>,
    /// The JSON body; empty if there was none. A body of one of the types [`BINARY_BODIES`] is the only member,
    /// [`BINARY_BODY`], in base 64.
    pub body: Map<String, Json>,
    /// The decoded query parameters without `list`, `scan` and `help`. Also contains Basic credentials from the
    /// `Authorization` header, under the name [`crate::AUTHORIZATION`].
    pub query: Vec<(String, String)>,
    /// The client, apart from its token.
    pub client: Client,
    /// Requested freshness of reads.
    pub freshness: holdfast_barrier::Freshness,
}

/// Media types of bodies that other protocols send in DER.
pub const BINARY_BODIES: [&str; 1] = ["application/ocsp-request"];
/// The name of the field that contains such a body. Routes for these protocols declare it.
pub const BINARY_BODY: &str = "body";

/// What a connection and the request's headers say about a client.
#[derive(Clone, Default)]
pub struct Client {
    /// Its address.
    pub address: Option<SocketAddr>,
    /// Its certificate and the intermediates that it sent, as DER. TLS has verified that the client has the key, but
    /// not who issued the certificate.
    pub certificates: Arc<[Vec<u8>]>,
    /// The headers of the request, without those that contain credentials.
    pub headers: HeaderMap,
    /// The `Authorization` header, unless it has a bearer token. Only for the plugins of mounts that ask for it.
    pub authorization: Option<HeaderValue>,
    /// Requested time to live of a wrapped response; `None` if the response must not be wrapped.
    pub wrap_ttl: Option<Duration>,
    /// The body, on the few routes where it can be larger than memory. It arrives while the request is evaluated.
    pub upload: Option<Upload>,
    /// How the request is related to inline authentication.
    pub inline_auth: InlineAuth,
    /// The client gets only the status and the headers of the response: the method is HEAD.
    pub is_head: bool,
    /// The client has sent the path in another Unicode form than NFC.
    pub has_unnormalized_path: bool,
    /// The client wants the help text of an external plugin for the path.
    pub wants_help: bool,
    /// For gRPC's `KvV2` service: this many components at the start of the path must name a KV version 2 mount.
    pub kv_v2_mount_components: Option<u16>,
    /// Exists as long as the client waits for the response. `None` if this is not known.
    pub waits: Option<Weak<()>>,
    /// What the request occupies on this node.
    pub slot: RequestSlot,
    /// For a change of the cluster settings: the pipeline's `ProxyTrial`.
    pub proxy_trial: Option<Arc<dyn std::any::Any + Send + Sync>>,
}

/// Inline authentication: a request that contains its own login.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InlineAuth {
    /// The request has nothing to do with it.
    #[default]
    No,
    /// The request is such a login. Its token is not stored.
    Login,
    /// The request has the token of such a login, which ends shortly afterwards.
    Caller,
}

/// The address itself, or the first one of an IPv6 /64 network: one host can use all of its addresses.
#[must_use]
pub fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => {
            let host = u128::from(u64::MAX);
            Ipv6Addr::from_bits(address.to_bits() & !host).into()
        }
    }
}

impl Client {
    /// Its IP address.
    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        self.address.map(|address| address.ip())
    }

    /// Whether the client has stopped waiting for the response, and will never get it.
    #[must_use]
    pub fn has_left(&self) -> bool {
        let waits = self.waits.as_ref();
        waits.is_some_and(|waits| waits.strong_count() == 0)
    }
}

/// A request for a handler, routed and decoded.
///
/// Has no `Debug`, because fields may be secret.
pub struct Call {
    /// The operation.
    pub operation: Operation,
    /// The path within the mount.
    pub path: CanonPath,
    /// Path parameters by name.
    pub params: Vec<(&'static str, String)>,
    /// Decoded inputs.
    pub fields: Fields,
}

impl Call {
    /// A path parameter; empty if the route's pattern does not contain it.
    #[must_use]
    pub fn param(&self, name: &str) -> &str {
        self.params.iter().find(|(key, _)| *key == name).map_or("", |(_, value)| value)
    }

    /// The only name in the path, in the case in which the client wrote it. Policies ignore that
    /// case, so a rule for one spelling applies to all of them.
    #[must_use]
    pub fn written_name(&self, name: &str) -> &str {
        match self.param(crate::WRITTEN_NAME) {
            "" => self.param(name),
            written => written,
        }
    }
}

/// Decoded inputs by name.
#[derive(Clone, Default)]
pub struct Fields {
    values: Vec<(&'static str, Value)>,
    pub(crate) undeclared: Map<String, Json>,
    pub(crate) written: Vec<(&'static str, Json)>,
    pub(crate) notations: Vec<(&'static str, Json)>,
}

impl Fields {
    /// Decoded values, and the members of the body that the route does not declare.
    #[must_use]
    pub const fn new(values: Vec<(&'static str, Value)>, undeclared: Map<String, Json>) -> Self {
        Self { values, undeclared, written: Vec::new(), notations: Vec::new() }
    }

    /// Replaces the text of a field, if it has one, as if the client had sent the new one.
    pub fn replace_text(&mut self, name: &str, text: &str) {
        for (_, value) in self.values.iter_mut().filter(|(key, _)| *key == name) {
            *value = Value::Text(text.to_owned());
        }
        for (_, raw) in self.written.iter_mut().filter(|(key, _)| *key == name) {
            *raw = text.into();
        }
    }

    /// What the body contained under exactly this name, for lists and for public fields that have
    /// older names. Use it only for responses: policies have checked the decoded value.
    #[must_use]
    pub fn written(&self, name: &str) -> Option<&Json> {
        self.written.iter().find(|(key, _)| *key == name).map(|(_, raw)| raw)
    }

    /// How the client wrote a duration, such as `"2h"`. Globs in policies are about this form.
    #[must_use]
    pub fn notation(&self, name: &str) -> Option<&Json> {
        self.notations.iter().find(|(key, _)| *key == name).map(|(_, raw)| raw)
    }

    /// All decoded values.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &Value)> {
        self.values.iter().map(|(name, value)| (*name, value))
    }

    /// The value, if the client sent it and it was not null.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.values.iter().find(|(key, _)| *key == name).map(|(_, value)| value)
    }

    /// Whether the client sent it.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// A string.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        match self.get(name) {
            Some(Value::Text(text)) => Some(text),
            _ => None,
        }
    }

    /// A whole number.
    #[must_use]
    pub fn integer(&self, name: &str) -> Option<i64> {
        match self.get(name) {
            Some(Value::Integer(number)) => Some(*number),
            _ => None,
        }
    }

    /// A boolean.
    #[must_use]
    pub fn boolean(&self, name: &str) -> Option<bool> {
        match self.get(name) {
            Some(Value::Boolean(flag)) => Some(*flag),
            _ => None,
        }
    }

    /// A duration.
    #[must_use]
    pub fn duration(&self, name: &str) -> Option<Duration> {
        match self.get(name) {
            Some(Value::Duration(duration)) => Some(*duration),
            _ => None,
        }
    }

    /// A duration in whole seconds.
    #[must_use]
    pub fn seconds(&self, name: &str) -> Option<u64> {
        self.duration(name).map(|duration| duration.as_secs())
    }

    /// A list of strings.
    #[must_use]
    pub fn texts(&self, name: &str) -> Option<&[String]> {
        match self.get(name) {
            Some(Value::TextList(list)) => Some(list),
            _ => None,
        }
    }

    /// A list of whole numbers.
    #[must_use]
    pub fn integers(&self, name: &str) -> Option<&[i64]> {
        match self.get(name) {
            Some(Value::IntegerList(list)) => Some(list),
            _ => None,
        }
    }

    /// An object with string values, in the client's order.
    #[must_use]
    pub fn text_map(&self, name: &str) -> Option<&[(String, String)]> {
        match self.get(name) {
            Some(Value::TextMap(map)) => Some(map),
            _ => None,
        }
    }

    /// Any JSON value.
    #[must_use]
    pub fn json(&self, name: &str) -> Option<&Json> {
        match self.get(name) {
            Some(Value::Json(json)) => Some(json),
            _ => None,
        }
    }

    /// Requires a stored secret again when the address changes to which it is sent. Otherwise whoever may change the
    /// settings could have it sent to a host of their own. All settings with a credential and an address need this.
    ///
    /// # Errors
    /// When the address changes and the secret is not among the inputs.
    pub fn check_moved(
        &self,
        secret: &str,
        is_stored: bool,
        is_moved: bool,
    ) -> Result<(), Refusal> {
        if is_stored && is_moved && !self.has(secret) {
            let text = "must be given again when the address changes, because it is sent there";
            return Err(Refusal::field(secret, text));
        }
        Ok(())
    }

    /// The members of the body that the route does not declare. They are the payload on routes with
    /// [`crate::Body::Payload`] and ignored on others.
    #[must_use]
    pub const fn payload(&self) -> &Map<String, Json> {
        &self.undeclared
    }
}
