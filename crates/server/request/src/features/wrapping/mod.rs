//! Response wrapping: the client gets a token instead of the response. The token can be exchanged
//! for the response once, on any node. Content and token are written and deleted in one
//! transaction.

pub(crate) mod import;
mod jwt;
pub(crate) mod routes;

use holdfast_access::{create_wrapping_token, wrapped_name};
use holdfast_barrier::{Stored, Txn};
use holdfast_contract::{
    AuthReply, Client, Form, LeaseReply, Namespace, Object, Refusal, Reply, WrapReply,
};
use holdfast_types::rfc3339;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The wrapped content, stored as JSON because it contains JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct Wrapped {
    /// A serialized [`Content`].
    content: String,
}

impl Stored for Wrapped {
    const VERSION: u8 = 1;
}

#[derive(Serialize, Deserialize)]
struct Content {
    data: Option<Object>,
    auth: Option<AuthReply>,
    lease: Option<LeaseReply>,
    warnings: Vec<String>,
    form: Form,
    #[serde(default)]
    mount_type: Option<String>,
}

impl Wrapped {
    /// The response as the client would have got it.
    pub(crate) fn reply(&self) -> Result<Reply, Refusal> {
        let content: Content = serde_json::from_str(&self.content)
            .map_err(|_| Refusal::Internal("invalid wrapped response"))?;
        Ok(Reply {
            data: content.data,
            auth: content.auth.map(Box::new),
            lease: content.lease,
            warnings: content.warnings,
            form: content.form,
            mount_type: content.mount_type,
            ..Reply::none()
        })
    }
}

/// Replaces the content of a response by a wrapping token. Responses without content stay as they are.
pub(crate) fn wrap(
    txn: &mut Txn,
    namespace: &Namespace,
    client: &Client,
    ttl: Duration,
    path: &str,
    reply: &mut Reply,
) -> Result<(), Refusal> {
    // A login that waits for MFA codes gives no token yet; the client needs the answer to go on.
    let unfinished = reply.auth.as_ref().is_some_and(|auth| auth.mfa.is_some());
    if reply.data.is_none() && reply.auth.is_none() || unfinished {
        return Ok(());
    }
    let whole = std::mem::take(reply);
    let wrapped_accessor = accessor_in(&whole);
    let content = Content {
        data: whole.data,
        auth: whole.auth.map(|auth| *auth),
        lease: whole.lease,
        warnings: whole.warnings,
        form: whole.form,
        mount_type: whole.mount_type,
    };
    let text = serde_json::to_string(&content)
        .map_err(|_| Refusal::Internal("response cannot be wrapped"))?;
    let ttl_s = ttl.as_secs().max(1);
    let id = jwt::requested(txn, client, ttl_s)?;
    let created = create_wrapping_token(txn, namespace.id, id, None, ttl_s, path.to_owned())?;
    txn.store(&wrapped_name(namespace.id, &created.key), &Wrapped { content: text })?;
    reply.wrapped_auth = content.auth.map(Box::new);
    reply.reads = whole.reads;
    reply.wrap = Some(Box::new(WrapReply {
        token: created.token.to_string(),
        accessor: created.record.accessor,
        ttl_s,
        creation_time: rfc3339(txn.date(created.record.created_ms)),
        creation_path: path.to_owned(),
        wrapped_accessor: wrapped_accessor.unwrap_or_default(),
    }));
    Ok(())
}

/// The accessor of the token or secret ID in a response. A stored secret can have a member of the
/// same name, which the holder of the wrapping token must not see yet.
fn accessor_in(reply: &Reply) -> Option<String> {
    if let Some(auth) = &reply.auth {
        return Some(auth.accessor.clone());
    }
    let is_approle = reply.mount_type.as_deref() == Some("approle");
    let data = reply.data.as_ref().filter(|data| is_approle && data.contains_key("secret_id"))?;
    Some(data.get("secret_id_accessor")?.as_str()?.to_owned())
}
