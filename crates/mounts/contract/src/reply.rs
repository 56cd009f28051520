//! Responses.

use crate::Context;
use crate::events::{Notices, Subscription};
use crate::lease::NewLease;
use crate::login::Login;
use crate::lookup::Progress;
use crate::mount_txn::MountName;
use crate::mounts::MountEntry;
use crate::parts::Parts;
use crate::refusal::Refusal;
use holdfast_barrier::{Stored, Txn};
use holdfast_types::{CanonPath, MountId, NamespaceId};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use std::borrow::Cow;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The content of a response.
///
/// Has no `Debug`, because it contains secrets.
#[derive(Default)]
pub struct Reply {
    // Large members are boxed, because the pipeline moves a reply dozens of times.
    /// The `data` object.
    pub data: Option<Map<String, Json>>,
    /// A new or renewed token.
    pub auth: Option<Box<AuthReply>>,
    /// The `lease_*` fields.
    pub lease: Option<LeaseReply>,
    /// In place of the content, if the response is wrapped.
    pub wrap: Option<Box<WrapReply>>,
    /// The token within a wrapped response. Only for the audit record.
    pub wrapped_auth: Option<Box<AuthReply>>,
    /// Reads of secrets whose times are recorded.
    pub reads: Vec<SecretRead>,
    /// A step with which the pipeline completes the response.
    pub follow_up: Option<FollowUp>,
    /// The handler did only a part of its work. The pipeline commits it and calls the handler again.
    pub again: bool,
    /// What that call finds in [`crate::Lookups::progress`].
    pub progress: Option<Progress>,
    /// The name of a number in `data`, and how much this part adds to it. The pipeline shows the sum of all parts.
    pub sum: Option<(&'static str, usize)>,
    /// Warnings for the client.
    pub warnings: Vec<String>,
    /// The envelope's `mount_type`, if it is not that of the request.
    pub mount_type: Option<String>,
    /// The layout.
    pub form: Form,
    /// The body is sent as a string in `data.response` of another envelope.
    pub is_nested: bool,
    /// The HTTP status, if it is not 200 or 204.
    pub status: Option<u16>,
    /// Further HTTP headers, with names in lower case.
    pub headers: Vec<(Cow<'static, str>, String)>,
    /// The body, in place of the content, if it can be larger than memory. Set by [`Reply::parts`].
    pub parts: Option<Parts>,
    /// Messages that follow as long as the client stays connected, in place of the content.
    pub notices: Option<Box<dyn Notices>>,
}

/// A read of a secret. The pipeline records its time some minutes later, together with others.
#[derive(Clone, Debug)]
pub struct SecretRead {
    /// The secret's record. If it does not exist any more, no time is recorded.
    pub secret: MountName,
    /// The record for the time, a [`LastRead`].
    pub time: MountName,
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The mount and the path there that usually show the secret, if the request has another path.
    pub place: Option<(Arc<MountEntry>, CanonPath)>,
}

/// When a secret was last read.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LastRead {
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
}

impl Stored for LastRead {
    const VERSION: u8 = 1;
}

/// A step that the pipeline does after the handler.
pub enum FollowUp {
    /// Create a token for a login, unless the user is locked out.
    Login(Box<Login>),
    /// Create a lease for the secret in the response.
    Lease(Box<NewLease>),
    /// Send the caller what happens from now on.
    Subscribe(Subscription),
    /// Carry out the request that waited for approval with this wrapping token.
    CarryOut(Zeroizing<String>),
    /// Remove the secrets of leases that this transaction revoked. Each lease is given by its mount and path.
    Revoke(Vec<(MountId, String)>),
    /// Send this encoded request to the mount's external plugin after the commit, and respond with its answer.
    CallPlugin(Vec<u8>),
    /// Wait for a second transaction.
    Share(SharedStep),
    /// Add the policies of the entity with this ID to a response about a token.
    IdentityPolicies(NamespaceId, String),
    /// Find the entity with this alias on the mount, or create it, and complete the response with its id.
    Identify {
        /// The alias.
        alias: String,
        /// Completes the response.
        then: Identified,
    },
}

/// A transaction between the commit and the response, which does the work of all requests that wait for it. It has no caller.
/// After a crash, a job of the mount must do the work.
pub struct SharedStep {
    /// A record that exists until the work of this request is done.
    pub pending: MountName,
    /// Does the work, and deletes the pending records that it covers. Returns a warning for the response.
    pub run: fn(&mut Context<'_>, pending: &MountName) -> Result<Option<String>, Refusal>,
}

/// Completes a response with the id of an entity.
pub type Identified = Box<dyn FnOnce(&mut Txn, String) -> Result<Reply, Refusal> + Send + Sync>;

/// The layout of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Form {
    /// `data` within Vault's standard response object.
    #[default]
    Envelope,
    /// Like `Envelope`, with the members of `data` repeated at the top level.
    Doubled,
    /// Only the data object.
    Bare,
    /// The text in `data.text`, with the content type in `data.content_type`.
    Text,
    /// The bytes in `data.base64`, with the content type in `data.content_type`.
    Binary,
}

/// The `auth` object of a response.
#[derive(Default, Serialize, Deserialize)]
pub struct AuthReply {
    /// The token itself.
    pub client_token: String,
    /// Its accessor.
    pub accessor: String,
    /// Policies of the token and of the identity.
    pub policies: Vec<String>,
    /// Policies of the token only.
    pub token_policies: Vec<String>,
    /// Policies of the identity.
    pub identity_policies: Vec<String>,
    /// Metadata from the client.
    pub metadata: Option<Vec<(String, String)>>,
    /// Remaining time to live in seconds, 0 = does not expire.
    pub lease_duration_s: u64,
    /// Whether the token can be renewed.
    pub renewable: bool,
    /// The identity entity, empty if there is none.
    pub entity_id: String,
    /// Whether it is a batch token.
    pub is_batch: bool,
    /// Whether the token has no parent.
    pub orphan: bool,
    /// Remaining uses, 0 = unlimited.
    pub num_uses: u64,
    /// Factors that the login still needs. There is no token yet.
    pub mfa: Option<MfaRequirement>,
    /// The token's display name. Only for the audit record.
    #[serde(skip)]
    pub display_name: String,
}

/// The factors that a login still needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MfaRequirement {
    /// The id with which the client continues the login.
    pub request_id: String,
    /// Requirements by name. All must be met, each by one of its factors.
    pub constraints: Vec<(String, Vec<MfaFactor>)>,
}

/// A factor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MfaFactor {
    /// The id of the MFA method.
    pub id: String,
    /// Its type, such as `totp`.
    pub kind: String,
    /// Whether the user enters a code.
    pub uses_passcode: bool,
    /// Its name.
    pub name: String,
}

/// The `wrap_info` object of a response: the token that gets the content.
#[derive(Clone, Serialize, Deserialize)]
pub struct WrapReply {
    /// The wrapping token.
    pub token: String,
    /// Its accessor.
    pub accessor: String,
    /// Time to live in seconds.
    pub ttl_s: u64,
    /// Time of creation, RFC 3339.
    pub creation_time: String,
    /// The path of the request whose response was wrapped.
    pub creation_path: String,
    /// The accessor of the token in the wrapped response, empty if there is none.
    pub wrapped_accessor: String,
}

/// The `lease_*` fields of a response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseReply {
    /// The lease's id; empty if nothing can be revoked.
    pub lease_id: String,
    /// Remaining time to live in seconds.
    pub duration_s: u64,
    /// Whether the lease can be renewed.
    pub renewable: bool,
}

impl Reply {
    /// A response without content (204).
    #[must_use]
    pub fn none() -> Self {
        Self::default()
    }

    /// Asks the pipeline to commit the transaction and to call the handler again.
    #[must_use]
    pub fn again() -> Self {
        Self { again: true, ..Self::default() }
    }

    /// Like [`Reply::again`], with a value for [`crate::SysContext::progress`].
    #[must_use]
    pub fn again_with(progress: impl Send + Sync + 'static) -> Self {
        Self { progress: Some(Arc::new(progress)), ..Self::again() }
    }

    /// 502 for a failure of another system. Unlike with [`Refusal::Upstream`], the transaction is
    /// committed.
    #[must_use]
    pub fn bad_gateway(error: &str) -> Self {
        Self { status: Some(502), ..Self::bare(serde_json::json!({ "errors": [error] })) }
    }

    /// A response with a data object.
    #[must_use]
    pub fn data(data: Map<String, Json>) -> Self {
        Self { data: Some(data), ..Self::default() }
    }

    /// A response with a new token for a login.
    #[must_use]
    pub fn login(login: Login) -> Self {
        Self { follow_up: Some(FollowUp::Login(Box::new(login))), ..Self::default() }
    }

    /// A response with a leased secret. The data may be empty if [`crate::LeaseHandlers::create`] returns it.
    #[must_use]
    pub fn leased(data: Map<String, Json>, lease: NewLease) -> Self {
        Self { follow_up: Some(FollowUp::Lease(Box::new(lease))), ..Self::data(data) }
    }

    /// A response with a data object, given as JSON.
    ///
    /// # Panics
    /// When the value is not an object.
    #[must_use]
    pub fn json(value: Json) -> Self {
        match value {
            Json::Object(data) => Self::data(data),
            _ => panic!("a reply's data is an object"),
        }
    }

    /// Like [`Self::json`], with [`Form::Bare`].
    #[must_use]
    pub fn bare(value: Json) -> Self {
        Self { form: Form::Bare, ..Self::json(value) }
    }

    /// Like [`Self::json`], with [`Form::Doubled`].
    #[must_use]
    pub fn doubled(value: Json) -> Self {
        Self { form: Form::Doubled, ..Self::json(value) }
    }

    /// A response with [`Form::Text`].
    #[must_use]
    pub fn text(content_type: &str, text: impl Into<String>) -> Self {
        Self::raw(Form::Text, content_type, "text", text.into())
    }

    /// A response with [`Form::Binary`].
    #[must_use]
    pub fn binary(content_type: &str, base64: impl Into<String>) -> Self {
        Self::raw(Form::Binary, content_type, "base64", base64.into())
    }

    /// A response with a body in parts.
    #[must_use]
    pub fn parts(content_type: &str, parts: Parts) -> Self {
        Self { parts: Some(parts), ..Self::binary(content_type, "") }
    }

    fn raw(form: Form, content_type: &str, name: &str, body: String) -> Self {
        let mut data = Map::new();
        data.insert("content_type".to_owned(), Json::from(content_type));
        data.insert(name.to_owned(), Json::from(body));
        Self { form, ..Self::data(data) }
    }

    /// The response to LIST.
    ///
    /// # Errors
    /// [`Refusal::NotFound`] when there are no keys.
    pub fn keys(keys: Vec<String>) -> Result<Self, Refusal> {
        if keys.is_empty() {
            return Err(Refusal::NotFound);
        }
        let mut data = Map::new();
        data.insert("keys".to_owned(), Json::from(keys));
        Ok(Self::data(data))
    }

    /// Adds a member to the data object.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<Json>) -> Self {
        self.data.get_or_insert_default().insert(name.to_owned(), value.into());
        self
    }

    /// Adds a warning.
    #[must_use]
    pub fn warn(mut self, text: impl Into<String>) -> Self {
        self.warnings.push(text.into());
        self
    }
}
