//! A request, and the authentication of its token.

use holdfast_access::TokenRecord;
use holdfast_barrier::{Freshness, Txn};
use holdfast_contract::{
    AUTHORIZATION, Caller, Client, Compatibility, Fields, Incoming, Matched, Method, Operation,
    Place, Refusal, decode, ignore_refused,
};
use holdfast_types::CanonPath;
use serde_json::{Map, Value as Json};
use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The approvals with which a request is carried out.
pub struct Approved {
    /// The wrapping token.
    pub token: Zeroizing<String>,
    /// Ids of the entities that have approved, for audit records.
    pub by: Vec<String>,
}

/// A request in the pipeline.
pub struct Request {
    pub operation: Operation,
    pub path: CanonPath,
    /// The value of the namespace header.
    pub namespace: String,
    pub token: Option<String>,
    pub body: Map<String, Json>,
    pub query: Vec<(String, String)>,
    pub client: Client,
    /// Requested freshness of reads.
    pub freshness: Freshness,
    /// The approvals for which the request waited.
    pub approved: Option<Approved>,
}

impl From<Incoming> for Request {
    fn from(incoming: Incoming) -> Self {
        Self {
            operation: incoming.operation,
            path: incoming.path,
            namespace: incoming.namespace,
            token: incoming.token,
            body: incoming.body,
            query: incoming.query,
            client: incoming.client,
            freshness: incoming.freshness,
            approved: None,
        }
    }
}

impl Request {
    /// The path in the namespace header without slashes around it; empty for the root namespace.
    pub fn given_namespace(&self) -> &str {
        match self.namespace.trim_matches('/') {
            "root" => "",
            given => given,
        }
    }

    /// Decodes the parameters.
    pub fn decode(
        &self,
        matched: &Matched,
        compatibility: Compatibility,
    ) -> Result<(Fields, Vec<String>), Refusal> {
        let mut query = Cow::from(&self.query);
        let mut fields = matched.route.fields.iter();
        if fields.any(|field| field.place == Place::Authorization)
            && let Some(token) = &self.token
        {
            let pair = (AUTHORIZATION.to_owned(), format!("Bearer {token}"));
            query.to_mut().push(pair);
        }
        let mut body = self.body.clone();
        let mut ignored = Vec::new();
        if compatibility.ignore_unsupported_fields {
            ignored = ignore_refused(matched.route, query.to_mut(), &mut body);
        }
        let (mut fields, mut warnings) = decode(matched.route, &matched.params, &query, body)?;
        if self.operation == Operation::Read
            || matched.route.takes_any_query
                && matches!(self.operation, Operation::List | Operation::Delete)
        {
            fields.add_undeclared_query(matched.route, &query);
        }
        warnings.append(&mut ignored);
        Ok((fields, warnings))
    }
}

/// Whether a slash at the end of a request's path means a directory to the handler. Other handlers
/// take `roles/a/` for `roles/a`, which a rule for `roles/a/*` must not grant.
pub fn takes_directory(matched: &Matched) -> bool {
    let lists = |method: &Method| method.operation == Operation::List;
    matches!(matched.method.operation, Operation::List | Operation::Scan)
        || matched.route.pattern.ends_with("{path*}")
        || matched.params.is_empty()
            && matched.method.operation == Operation::Read
            && matched.route.methods.iter().any(lists)
}

pub fn authenticate(txn: &mut Txn, request: &Request) -> Result<Caller, Refusal> {
    let token = request.token.as_deref().ok_or(Refusal::Denied)?;
    Ok(authenticate_token(txn, token, request.client.ip())?.0)
}

pub fn authenticate_token(
    txn: &mut Txn,
    token: &str,
    address: Option<IpAddr>,
) -> Result<(Caller, Arc<TokenRecord>), Refusal> {
    let (mut caller, record) = holdfast_access::authenticate(txn, token, address)?;
    if !caller.entity_id.is_empty() {
        caller.identity = holdfast_identity::load(txn, caller.home.id, &caller.entity_id)?;
        if let Some(identity) = &caller.identity {
            add_policies(&mut caller.policies, &identity.policies);
        }
    }
    Ok((caller, record))
}

/// Adds the policies of an identity to those of its token.
pub fn add_policies(policies: &mut Vec<String>, more: &[String]) {
    policies.extend_from_slice(more);
    policies.sort_unstable();
    policies.dedup();
}
