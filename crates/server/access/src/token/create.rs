//! Creating tokens.

use super::batch;
use super::keys::{
    accessor_name, child_name, cubbyhole_name, load, mount_anchor, namespace_anchor, stored_key,
    token_name, user_anchor,
};
use super::lifetime::{Bounds, Lifetime, LifetimeRequest};
use super::record::{AccessorRecord, Expiry, State, TokenRecord};
use super::text;
use holdfast_barrier::{Name, Txn, TxnError};
use holdfast_contract::{Issuer, Login, MountEntry, MountTokenType, Refusal, TokenType};
use holdfast_lease::limits::{self, Counted};
use holdfast_lease::{Expiring, schedule};
use holdfast_types::NamespaceId;
use holdfast_types::limits::{TOKEN_BYTES_MAX, TOKEN_DEPTH_MAX};
use zeroize::Zeroizing;

/// A token to create. Policies and lifetime are final: see [`super::child_policies`] and [`Lifetime::plan`].
///
/// Has no `Debug`, because it may contain the token.
pub(crate) struct NewToken {
    /// The token itself; random if `None`.
    pub id: Option<Zeroizing<String>>,
    /// Whether to create a batch token.
    pub batch: bool,
    /// The namespace.
    pub namespace: NamespaceId,
    /// The token role, empty if there is none.
    pub role: String,
    /// Keyed hash of the parent; `None` for an orphan.
    pub parent: Option<String>,
    /// Policies, sorted and without duplicates.
    pub policies: Vec<String>,
    /// Metadata from the client.
    pub meta: Vec<(String, String)>,
    /// Display name.
    pub display_name: String,
    /// The path of the request that creates the token.
    pub path: String,
    /// Lifetime.
    pub lifetime: Lifetime,
    /// Start of the lifetime, milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Number of allowed uses, 0 = unlimited.
    pub num_uses: u64,
    /// Whether the token can be renewed.
    pub renewable: bool,
    /// The identity entity, empty if there is none.
    pub entity_id: String,
    /// Networks from which the token may be used; empty means any.
    pub bound_cidrs: Vec<String>,
    /// The login that created the token.
    pub issuer: Option<Issuer>,
}

impl NewToken {
    /// A service token without a parent, policies, restrictions or an identity. It cannot be renewed.
    pub(super) fn bare(
        namespace: NamespaceId,
        path: String,
        lifetime: Lifetime,
        created_ms: u64,
    ) -> Self {
        Self {
            id: None,
            batch: false,
            namespace,
            role: String::new(),
            parent: None,
            policies: Vec::new(),
            meta: Vec::new(),
            display_name: String::new(),
            path,
            lifetime,
            created_ms,
            num_uses: 0,
            renewable: false,
            entity_id: String::new(),
            bound_cidrs: Vec::new(),
            issuer: None,
        }
    }

    /// The record, without accessor and depth.
    fn into_record(self) -> TokenRecord {
        TokenRecord {
            accessor: String::new(),
            parent: self.parent.or_else(|| namespace_anchor(self.namespace)),
            depth: 0,
            policies: self.policies,
            meta: self.meta,
            display_name: self.display_name,
            path: self.path,
            created_ms: self.created_ms,
            ttl_s: self.lifetime.ttl_s,
            explicit_max_ttl_s: self.lifetime.explicit_max_ttl_s,
            period_s: self.lifetime.period_s,
            expiry: self.lifetime.expiry,
            due_ms: None,
            num_uses: self.num_uses,
            renewable: self.renewable,
            renewed_ms: 0,
            entity_id: self.entity_id,
            bound_cidrs: self.bound_cidrs,
            issuer: self.issuer,
            state: State::Live,
            namespace: self.namespace,
            role: self.role,
        }
    }
}

/// A new token. The token itself is not stored.
///
/// Has no `Debug`, because it contains the token.
pub struct Created {
    /// The token.
    pub token: Zeroizing<String>,
    /// Its keyed hash.
    pub key: String,
    /// Its record.
    pub record: TokenRecord,
}

/// Creates a token.
///
/// # Errors
/// [`Refusal::Invalid`] when the given token exists or is malformed, or has too many ancestors;
/// [`Refusal::Denied`] when the parent is not valid.
pub(crate) fn create(txn: &mut Txn, mut new: NewToken) -> Result<Created, Refusal> {
    let (batch, id) = (new.batch, new.id.take());
    let mut record = new.into_record();
    if batch {
        return batch::create(txn, record);
    }
    let token = match id {
        Some(given) => given,
        None => random_token(txn),
    };
    if token.is_empty()
        || token.len() > TOKEN_BYTES_MAX
        || !token.bytes().all(|b| b.is_ascii_graphic())
    {
        return Err(Refusal::field("id", "must be printable characters without spaces"));
    }
    let key = stored_key(txn, &token)?;
    if load(txn, &key)?.is_some() {
        return Err(Refusal::Invalid("cannot create a token with a duplicate ID".to_owned()));
    }
    if let Some(parent) = record.parent.clone() {
        record.depth = add_child(txn, &parent, &key, record.expiry)?;
    }
    let mut random = [0; 16];
    txn.fill_random(&mut random);
    record.accessor = text::accessor(&random);
    if let Expiry::At(end_ms) = record.expiry {
        record.due_ms = Some(end_ms);
        schedule(txn, NamespaceId::ROOT, end_ms, &Expiring::Token { key: key.clone() })?;
    } else if !record.is_root() {
        return Err(Refusal::Internal("non-root token without an expiry"));
    }
    let accessor = AccessorRecord { token_key: key.clone() };
    txn.store(&accessor_name(record.namespace, &record.accessor), &accessor)?;
    txn.store(&token_name(&key), &record)?;
    Ok(Created { token, key, record })
}

/// Adds a child to its parent. Returns how many ancestors the child has.
///
/// This transaction reads the parent's record, so it conflicts with a revocation that commits first. Nodes of version 0.2.0
/// scan for children before they commit the revocation, and would leave the records of one that never expires forever.
/// So for such a child this transaction also writes the parent's record.
pub(super) fn add_child(
    txn: &mut Txn,
    parent_key: &str,
    key: &str,
    expiry: Expiry,
) -> Result<u16, Refusal> {
    let parent = super::validate(txn, parent_key.to_owned())?.ok_or(Refusal::Denied)?;
    let depth = parent.record.depth.saturating_add(1);
    if depth > TOKEN_DEPTH_MAX {
        let text =
            format!("token has more than {TOKEN_DEPTH_MAX} ancestors; create an orphan instead");
        return Err(Refusal::Invalid(text));
    }
    if expiry == Expiry::Never {
        txn.store(&token_name(parent_key), &*parent.record)?;
    }
    txn.put(&child_name(parent_key, key), Zeroizing::new(Vec::new()))?;
    Ok(depth)
}

fn random_token(txn: &Txn) -> Zeroizing<String> {
    let mut random = Zeroizing::new([0; 32]);
    txn.fill_random(&mut *random);
    text::token(&random)
}

/// Creates the anchor of an auth mount's tokens. Revoking it revokes them all.
pub fn create_mount_root(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: &MountEntry,
) -> Result<(), TxnError> {
    let parent = namespace_anchor(namespace);
    store_anchor(txn, namespace, &mount_anchor(mount), parent, 0)
}

/// Creates the anchor of one user of an auth mount, unless it exists. The user's later tokens descend from it, so [`crate::tokens::revoke_user`]
/// revokes them all with one write, also batch tokens.
///
/// # Errors
/// [`Refusal::Unavailable`] while the tokens of a former user with this name are being deleted.
pub fn create_user_root(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: &MountEntry,
    alias: &str,
) -> Result<(), Refusal> {
    let key = user_anchor(mount, alias);
    if let Some(known) = load(txn, &key)? {
        if known.state == State::Live {
            return Ok(());
        }
        let text = "former tokens with this name are being deleted: try again in some seconds";
        return Err(Refusal::Unavailable(text.to_owned()));
    }
    Ok(store_anchor(txn, namespace, &key, Some(mount_anchor(mount)), 1)?)
}

/// The parent of the tokens of a login.
pub(super) fn login_anchor(
    txn: &mut Txn,
    mount: &MountEntry,
    issuer: &Issuer,
) -> Result<String, TxnError> {
    let own = user_anchor(mount, &issuer.alias);
    Ok(match load(txn, &own)? {
        Some(_) => own,
        None => mount_anchor(mount),
    })
}

/// Creates the anchor of a new namespace's tokens. Revoking it revokes them all.
pub fn create_namespace_root(txn: &mut Txn, namespace: NamespaceId) -> Result<(), TxnError> {
    match namespace_anchor(namespace) {
        Some(key) => store_anchor(txn, namespace, &key, None, 0),
        None => Ok(()),
    }
}

fn store_anchor(
    txn: &mut Txn,
    namespace: NamespaceId,
    key: &str,
    parent: Option<String>,
    depth: u16,
) -> Result<(), TxnError> {
    if let Some(parent) = &parent {
        txn.put(&child_name(parent, key), Zeroizing::new(Vec::new()))?;
    }
    let record = TokenRecord {
        accessor: String::new(),
        parent,
        depth,
        policies: Vec::new(),
        meta: Vec::new(),
        display_name: String::new(),
        path: String::new(),
        created_ms: txn.stamp_ms(),
        ttl_s: 0,
        explicit_max_ttl_s: 0,
        period_s: 0,
        expiry: Expiry::WithMount,
        due_ms: None,
        num_uses: 0,
        renewable: false,
        renewed_ms: 0,
        entity_id: String::new(),
        bound_cidrs: Vec::new(),
        issuer: None,
        state: State::Live,
        namespace,
        role: String::new(),
    };
    txn.store(&token_name(key), &record)
}

/// Creates the token of a login. Also returns a warning for each limit that reduced a requested time.
///
/// # Errors
/// When the token's settings are invalid, or the state cannot be read.
pub fn create_login_token(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: &MountEntry,
    login: Login,
    entity_id: String,
    path: String,
) -> Result<(Created, Vec<String>), Refusal> {
    let issuer = Issuer::of(mount.id, &login);
    let settings = login.settings;
    let mut policies = settings.policies.clone();
    if policies.iter().any(|name| name == "root") {
        return Err(Refusal::Invalid("auth methods cannot create root tokens".to_owned()));
    }
    if !settings.no_default_policy {
        policies.push("default".to_owned());
    }
    policies.sort_unstable();
    policies.dedup();
    let seconds = std::time::Duration::from_secs;
    let requested = LifetimeRequest {
        ttl: seconds(settings.ttl_s),
        explicit_max_ttl: seconds(settings.explicit_max_ttl_s),
        period: seconds(settings.period_s),
    };
    let created_ms = txn.stamp_ms();
    let bounds = Bounds::of_login(mount, settings.max_ttl_s);
    let mut lifetime = Lifetime::plan(requested, false, bounds, created_ms);
    let warnings = std::mem::take(&mut lifetime.warnings);
    let batch = match (mount.token_type, settings.token_type) {
        (MountTokenType::Service, _) | (_, TokenType::Service) => false,
        (MountTokenType::Batch, _) | (_, TokenType::Batch) => true,
        (mount, TokenType::Default) => mount == MountTokenType::DefaultBatch,
    };
    // Only stored tokens can be periodic or count their uses.
    let batch = batch && settings.period_s == 0 && settings.num_uses == 0;
    if !batch {
        count_login(txn, namespace, &issuer)?;
    }
    let new = NewToken {
        id: None,
        batch,
        namespace,
        role: String::new(),
        parent: Some(login_anchor(txn, mount, &issuer)?),
        policies,
        meta: login.metadata,
        display_name: login.display_name,
        path,
        lifetime,
        created_ms,
        num_uses: settings.num_uses,
        renewable: !batch && (mount.plugin.is_none() || !issuer.proof.is_empty()),
        entity_id,
        bound_cidrs: settings.bound_cidrs,
        issuer: Some(issuer),
    };
    Ok((create(txn, new)?, warnings))
}

fn count_login(txn: &mut Txn, namespace: NamespaceId, issuer: &Issuer) -> Result<(), Refusal> {
    if limits::take(txn, namespace, Counted::Login(issuer))? {
        return Ok(());
    }
    let text = "lease count quota exceeded: the auth method has issued too many tokens; revoke those that are not needed";
    Err(Refusal::RateLimited(text.to_owned()))
}

/// Creates the token for a wrapped response. It can do nothing but unwrap it. It ends with its parent, if it has one.
pub fn create_wrapping_token(
    txn: &mut Txn,
    namespace: NamespaceId,
    id: Option<Zeroizing<String>>,
    parent: Option<String>,
    ttl_s: u64,
    path: String,
) -> Result<Created, Refusal> {
    let created_ms = txn.stamp_ms();
    let lifetime = Lifetime {
        expiry: Expiry::At(created_ms.saturating_add(ttl_s.saturating_mul(1000))),
        ttl_s,
        explicit_max_ttl_s: ttl_s,
        period_s: 0,
        warnings: Vec::new(),
    };
    let new = NewToken {
        id,
        parent,
        policies: vec![WRAPPING_POLICY.to_owned()],
        display_name: "response-wrapping".to_owned(),
        ..NewToken::bare(namespace, path, lifetime, created_ms)
    };
    create(txn, new)
}

/// A valid wrapping token and the name of its content.
pub fn find_wrapping_token(
    txn: &mut Txn,
    token: &str,
) -> Result<Option<(TokenRecord, Name)>, TxnError> {
    let found = super::find(txn, token)?;
    let found = found.filter(|found| found.record.policies == [WRAPPING_POLICY]);
    Ok(found.map(|found| {
        let content = wrapped_name(found.record.namespace, &found.key);
        ((*found.record).clone(), content)
    }))
}

/// The name of the content of a wrapping token. It is deleted with the token.
#[must_use]
pub fn wrapped_name(namespace: NamespaceId, key: &str) -> Name {
    cubbyhole_name(namespace, key).with("response")
}

/// The policy of wrapping tokens. Nobody can assign it, and it grants nothing.
pub(crate) const WRAPPING_POLICY: &str = "response-wrapping";

/// The path of root tokens that come from key holders.
pub(crate) const ROOT_PATH: &str = "auth/token/root";

/// Creates a root token, which has all rights and does not expire.
pub fn create_root_token(txn: &mut Txn) -> Result<Zeroizing<String>, TxnError> {
    create_root(txn, "root", None, None).map_err(internal)
}

/// Creates a root token with a time to live in seconds.
pub fn create_expiring_root_token(
    txn: &mut Txn,
    ttl_s: u64,
) -> Result<Zeroizing<String>, TxnError> {
    create_root(txn, "root", None, Some(ttl_s)).map_err(internal)
}

/// Creates the root token with which a node applies the setup of a bootstrap folder.
pub fn create_setup_token(txn: &mut Txn, ttl_s: u64) -> Result<Zeroizing<String>, TxnError> {
    create_root(txn, "bootstrap-setup", None, Some(ttl_s)).map_err(internal)
}

/// Creates a root token with a given text, for development.
///
/// # Errors
/// When the token's settings are invalid, or the state cannot be read.
pub fn create_root_token_as(txn: &mut Txn, token: &str) -> Result<(), Refusal> {
    create_root(txn, "root", Some(Zeroizing::new(token.to_owned())), None).map(drop)
}

fn create_root(
    txn: &mut Txn,
    display_name: &str,
    id: Option<Zeroizing<String>>,
    ttl_s: Option<u64>,
) -> Result<Zeroizing<String>, Refusal> {
    let created_ms = txn.stamp_ms();
    let end_ms = ttl_s.map(|ttl_s| created_ms.saturating_add(ttl_s.saturating_mul(1000)));
    let lifetime = Lifetime {
        expiry: end_ms.map_or(Expiry::Never, Expiry::At),
        ttl_s: ttl_s.unwrap_or(0),
        explicit_max_ttl_s: 0,
        period_s: 0,
        warnings: Vec::new(),
    };
    let new = NewToken {
        id,
        policies: vec!["root".to_owned()],
        display_name: display_name.to_owned(),
        ..NewToken::bare(NamespaceId::ROOT, ROOT_PATH.to_owned(), lifetime, created_ms)
    };
    create(txn, new).map(|created| created.token)
}

/// Creating a random orphan can only fail because of a storage error.
fn internal(refusal: Refusal) -> TxnError {
    match refusal {
        Refusal::Txn(error) => error,
        _ => TxnError::Corrupt("token"),
    }
}
