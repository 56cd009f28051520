//! Settings of the OIDC provider: which clients may learn what about whom.

use super::keys::{DEFAULT, NAME, NamedKey, load_or_default};
use super::settings::{self, Setting, sorted};
use super::template;
use super::tokens::{
    NEW_ISSUER, TEMPLATE, base_url, fix_address, is_origin, issuer_field, url_below,
};
use crate::input::{AFTER, LIMIT, keys_with_info, quoted, text};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_barrier::{Name, Stored};
use holdfast_contract::fields::{self, duration, list};
use holdfast_contract::held_secrets::{HeldSecret, ListHeld, StolenKind};
use holdfast_contract::{
    Call, Identity, Object, Refusal, Reply, Route, SysContext, SysMethod, listing,
};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::sync::Arc;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

const DAY_S: u64 = 24 * 3600;
/// The assignment that contains everybody.
const ALLOW_ALL: &str = "allow_all";

pub(crate) static ROUTES: &[Route] = &[
    settings::list_route::<Assignment>("oidc/assignment", "Lists the assignments."),
    Route::new(
        "oidc/assignment/{name}",
        "An assignment: entities and groups that may use a client.",
        &[
            NAME,
            list("entity_ids", "IDs of entities."),
            list("group_ids", "IDs of groups."),
        ],
        &[
            SysMethod::read(settings::read::<Assignment>),
            SysMethod::write(write_assignment),
            SysMethod::delete(delete_assignment),
        ],
    )
    .sys_requires_create(settings::exists::<Assignment>).merges(),
    settings::list_route::<Scope>("oidc/scope", "Lists the scopes."),
    Route::new(
        "oidc/scope/{name}",
        "A scope: claims that clients can request.",
        &[
            NAME,
            TEMPLATE,
            fields::text("description", "A description."),
        ],
        &[
            SysMethod::read(settings::read::<Scope>),
            SysMethod::write(write_scope),
            SysMethod::delete(delete_scope),
        ],
    )
    .sys_requires_create(settings::exists::<Scope>).merges(),
    settings::list_route::<Client>("oidc/client", "Lists the clients."),
    Route::new(
        "oidc/client/{name}",
        "A client: an application whose users log in here.",
        &[
            NAME,
            fields::text("key", "Name of the signing key; cannot be changed."),
            list("redirect_uris", "Allowed redirect URIs."),
            list("assignments", "Assignments whose entities and groups may use the client; `allow_all` for all."),
            fields::text("client_type", "`confidential` (default), or `public` for clients without a secret; cannot be changed.").one_of(&["confidential", "public"]),
            duration("id_token_ttl", "TTL of ID tokens; 24 hours by default."),
            duration("access_token_ttl", "TTL of access tokens; 24 hours by default."),
        ],
        &[
            SysMethod::read(settings::read::<Client>),
            SysMethod::write(write_client),
            SysMethod::delete(delete_client),
        ],
    )
    .sys_requires_create(settings::exists::<Client>).merges(),
    Route::new(
        "oidc/provider",
        "Lists the providers.",
        &[
            AFTER,
            LIMIT,
            fields::text("allowed_client_id", "List only the providers that this client may use."),
        ],
        &[SysMethod::list(list_providers)],
    ),
    Route::new(
        "oidc/provider/{name}",
        "A provider: an issuer with its clients and scopes.",
        &[
            NAME,
            fields::text("issuer", "Scheme, host and port of the issuer; by default those of the issuer of identity tokens."),
            list("allowed_client_ids", "IDs of the clients that may use it; `*` for all."),
            list("scopes_supported", "Names of the scopes that clients can request."),
        ],
        &[
            SysMethod::read(read_provider),
            SysMethod::write(write_provider),
            SysMethod::delete(settings::delete::<Provider>),
        ],
    )
    .sys_requires_create(settings::exists::<Provider>).merges(),
];

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Assignment {
    entity_ids: Vec<String>,
    group_ids: Vec<String>,
}

/// Claims that clients can request.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Scope {
    pub(crate) template: String,
    description: String,
}

/// An application whose users log in here.
#[derive(Clone, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
pub(crate) struct Client {
    pub(crate) id: String,
    /// Empty for public clients.
    pub(crate) secret: String,
    pub(crate) key: String,
    pub(crate) redirect_uris: Vec<String>,
    assignments: Vec<String>,
    pub(crate) id_token_ttl_s: u64,
    pub(crate) access_token_ttl_s: u64,
}

/// An issuer with its clients and scopes.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Provider {
    pub(crate) issuer: String,
    allowed_client_ids: Vec<String>,
    pub(crate) scopes: Vec<String>,
}

impl Stored for Assignment {
    const VERSION: u8 = 1;
}

impl Stored for Scope {
    const VERSION: u8 = 1;
}

impl Stored for Client {
    const VERSION: u8 = 1;
}

impl Stored for Provider {
    const VERSION: u8 = 1;
}

/// The name of the client with an id.
#[derive(Serialize, Deserialize)]
struct ClientName(String);

impl Stored for ClientName {
    const VERSION: u8 = 1;
}

impl Setting for Assignment {
    const KIND: &'static str = "assignment";
    /// Maximum number of OIDC assignments per namespace.
    const COUNT_MAX: usize = 1000;
    const BUILTIN: Option<&'static str> = Some(ALLOW_ALL);

    fn show(&self, _: bool) -> Object {
        let mut data = Object::new();
        data.insert("entity_ids".to_owned(), self.entity_ids.clone().into());
        data.insert("group_ids".to_owned(), self.group_ids.clone().into());
        data
    }

    fn builtin() -> Option<Self> {
        let all = || vec!["*".to_owned()];
        Some(Self { entity_ids: all(), group_ids: all() })
    }
}

impl Assignment {
    fn contains(&self, identity: &Identity) -> bool {
        let is = |id: &String| id == "*" || *id == identity.id;
        let group = |id: &String| identity.groups.iter().any(|group| group.id == *id);
        self.entity_ids.iter().any(is) || self.group_ids.iter().any(group)
    }
}

impl Setting for Scope {
    const KIND: &'static str = "scope";
    /// Maximum number of OIDC scopes per namespace.
    const COUNT_MAX: usize = 1000;

    fn show(&self, _: bool) -> Object {
        let mut data = Object::new();
        data.insert("template".to_owned(), self.template.as_str().into());
        data.insert("description".to_owned(), self.description.as_str().into());
        data
    }
}

impl Setting for Client {
    const KIND: &'static str = "client";
    /// Maximum number of OIDC clients per namespace.
    const COUNT_MAX: usize = 1000;

    fn show(&self, list: bool) -> Object {
        let mut data = Object::new();
        let mut put = |name: &str, value: Json| data.insert(name.to_owned(), value);
        put("client_id", self.id.as_str().into());
        put("client_type", if self.is_public() { "public" } else { "confidential" }.into());
        if !list && !self.is_public() {
            put("client_secret", self.secret.as_str().into());
        }
        put("key", self.key.as_str().into());
        put("redirect_uris", self.redirect_uris.clone().into());
        put("assignments", self.assignments.clone().into());
        put("id_token_ttl", self.id_token_ttl_s.into());
        put("access_token_ttl", self.access_token_ttl_s.into());
        data
    }
}

impl Client {
    const fn new(id: String, secret: String, key: String) -> Self {
        Self {
            id,
            secret,
            key,
            redirect_uris: Vec::new(),
            assignments: Vec::new(),
            id_token_ttl_s: DAY_S,
            access_token_ttl_s: DAY_S,
        }
    }

    pub(crate) const fn is_public(&self) -> bool {
        self.secret.is_empty()
    }

    /// Whether codes may be sent to an address. Native applications listen on any free port of the
    /// loopback interface (RFC 8252, section 7.3).
    pub(crate) fn redirects_to(&self, uri: &str) -> bool {
        let loopback = without_loopback_port(uri);
        let mut allowed = self.redirect_uris.iter();
        allowed
            .any(|own| own == uri || loopback.is_some() && without_loopback_port(own) == loopback)
    }

    /// Whether an identity may use the client.
    pub(crate) fn admits(
        &self,
        ctx: &mut SysContext<'_>,
        identity: &Identity,
    ) -> Result<bool, Refusal> {
        for name in &self.assignments {
            let assignment = settings::load::<Assignment>(ctx, name)?;
            if assignment.is_some_and(|assignment| assignment.contains(identity)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Scheme, host and path of an address on the loopback interface.
fn without_loopback_port(uri: &str) -> Option<(&str, &str, &str)> {
    let (scheme, rest) = uri.split_once("://")?;
    let hosts = ["127.0.0.1", "[::1]", "localhost"];
    let host = hosts.into_iter().find(|host| rest.starts_with(host))?;
    let rest = &rest[host.len()..];
    let (port, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let is_port = |digits: &str| digits.bytes().all(|byte| byte.is_ascii_digit());
    let is_valid = port.is_empty() || port.strip_prefix(':').is_some_and(is_port);
    is_valid.then_some((scheme, host, path))
}

impl Setting for Provider {
    const KIND: &'static str = "provider";
    /// Maximum number of OIDC providers per namespace.
    const COUNT_MAX: usize = 1000;
    const BUILTIN: Option<&'static str> = Some(DEFAULT);

    fn show(&self, _: bool) -> Object {
        let mut data = Object::new();
        let mut put = |name: &str, value: Json| data.insert(name.to_owned(), value);
        put("issuer", self.issuer.as_str().into());
        put("allowed_client_ids", self.allowed_client_ids.clone().into());
        put("scopes_supported", self.scopes.clone().into());
        data
    }

    fn builtin() -> Option<Self> {
        Some(Self { allowed_client_ids: vec!["*".to_owned()], ..Self::default() })
    }
}

impl Provider {
    /// The `iss` of its tokens.
    pub(crate) fn issuer_url(
        &self,
        ctx: &mut SysContext<'_>,
        name: &str,
    ) -> Result<String, Refusal> {
        let prefix =
            if self.issuer.is_empty() { base_url(ctx)? } else { url_below(ctx, &self.issuer) };
        Ok(format!("{prefix}/provider/{name}"))
    }

    /// The settings with the full issuer URL. Vault returns the whole URL as `issuer`, and clients
    /// are configured with it.
    fn show_with_url(&self, ctx: &mut SysContext<'_>, name: &str) -> Result<Object, Refusal> {
        let mut data = self.show(false);
        data.insert("issuer".to_owned(), self.issuer_url(ctx, name)?.into());
        Ok(data)
    }

    pub(crate) fn allows(&self, client_id: &str) -> bool {
        self.allowed_client_ids.iter().any(|id| id == "*" || id == client_id)
    }
}

/// A random text of letters, digits, `-` and `_`.
pub(crate) fn random_text(ctx: &SysContext<'_>, length: usize) -> String {
    let mut bytes = Zeroizing::new(vec![0; length]);
    ctx.txn.fill_random(&mut bytes);
    let mut text = URL_SAFE_NO_PAD.encode(&*bytes);
    text.truncate(length);
    text
}

pub(super) fn write_assignment(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    if name == ALLOW_ALL {
        let text = "modification of assignment \"allow_all\" not allowed";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let known = settings::load::<Assignment>(ctx, name)?;
    let mut assignment = known.map_or_else(Assignment::default, |known| (*known).clone());
    if let Some(ids) = sorted(call, "entity_ids")? {
        assignment.entity_ids = ids;
    }
    if let Some(ids) = sorted(call, "group_ids")? {
        assignment.group_ids = ids;
    }
    settings::save(ctx, name, &assignment)?;
    Ok(Reply::none())
}

fn delete_assignment(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name").to_owned();
    let users = settings::users(ctx, |client: &Client| client.assignments.contains(&name))?;
    settings::delete_unused::<Assignment>(ctx, call, users)
}

fn delete_scope(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name").to_owned();
    let users = settings::users(ctx, |provider: &Provider| provider.scopes.contains(&name))?;
    settings::delete_unused::<Scope>(ctx, call, users)
}

pub(super) fn write_scope(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    if name == "openid" || name.contains(' ') {
        let text = "must not be openid, which always exists, and must not contain spaces (the \"openid\" scope name is reserved)";
        return Err(Refusal::field("name", text));
    }
    let known = settings::load::<Scope>(ctx, name)?;
    let mut scope = known.map_or_else(Scope::default, |known| (*known).clone());
    if let Some(given) = call.fields.text("template") {
        scope.template = template::check(given)?;
    }
    if let Some(given) = call.fields.text("description") {
        given.clone_into(&mut scope.description);
    }
    settings::save(ctx, name, &scope)?;
    Ok(Reply::none())
}

fn ids(ctx: &mut SysContext<'_>) -> Name {
    settings::names(ctx, "client-id")
}

/// The name of the client with this id.
pub(crate) fn client_name(ctx: &mut SysContext<'_>, id: &str) -> Result<Option<String>, Refusal> {
    let at = ids(ctx).with(id);
    let name = ctx.txn.load::<ClientName>(&at)?;
    Ok(name.map(|name| name.0.clone()))
}

/// The client with this id.
pub(crate) fn client(ctx: &mut SysContext<'_>, id: &str) -> Result<Option<Arc<Client>>, Refusal> {
    match client_name(ctx, id)? {
        Some(name) => settings::load(ctx, &name),
        None => Ok(None),
    }
}

fn new_client(ctx: &mut SysContext<'_>, call: &Call) -> Result<Client, Refusal> {
    let is_public = match text(call, "client_type") {
        None | Some("confidential") => false,
        Some("public") => true,
        Some(_) => {
            return Err(Refusal::field("client_type", "must be confidential or public"));
        }
    };
    let key = text(call, "key").unwrap_or(DEFAULT);
    if load_or_default(ctx, key)?.is_none() {
        return Err(Refusal::field("key", &format!("key {} does not exist", quoted(key))));
    }
    let id = random_text(ctx, 32);
    let secret =
        if is_public { String::new() } else { format!("hfo_secret_{}", random_text(ctx, 64)) };
    let client = Client::new(id, secret, key.to_owned());
    let at = ids(ctx).with(client.id.clone());
    let name = ClientName(call.param("name").to_owned());
    ctx.txn.store(&at, &name)?;
    Ok(client)
}

fn write_client(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let known = settings::load::<Client>(ctx, name)?;
    let client = match known {
        Some(known) => {
            let kind = if known.is_public() { "public" } else { "confidential" };
            for (field, own) in [("key", known.key.as_str()), ("client_type", kind)] {
                if text(call, field).is_some_and(|given| given != own) {
                    return Err(Refusal::Invalid(format!(
                        "key and client_type cannot be changed: {field} modification is not allowed"
                    )));
                }
            }
            (*known).clone()
        }
        None => new_client(ctx, call)?,
    };
    change_client(ctx, call, client)
}

/// Stores a client of another server with its ID and secret. The call has its other settings.
pub(super) fn adopt_client(
    ctx: &mut SysContext<'_>,
    call: &Call,
    id: &str,
    secret: &str,
) -> Result<(), Refusal> {
    let name = call.param("name");
    if client_name(ctx, id)?.is_some_and(|other| other != name) {
        return Err(Refusal::field("id", "belongs to another client"));
    }
    let key = text(call, "key").unwrap_or(DEFAULT).to_owned();
    if key != DEFAULT {
        settings::check_known::<NamedKey>(ctx, "key", std::slice::from_ref(&key))?;
    }
    let known = settings::load::<Client>(ctx, name)?;
    change_client(ctx, call, Client::new(id.to_owned(), secret.to_owned(), key))?;
    if let Some(known) = known.filter(|known| known.id != id) {
        forget_id(ctx, &known.id)?;
    }
    let at = ids(ctx).with(id);
    Ok(ctx.txn.store(&at, &ClientName(name.to_owned()))?)
}

fn change_client(
    ctx: &mut SysContext<'_>,
    call: &Call,
    mut client: Client,
) -> Result<Reply, Refusal> {
    if let Some(uris) = sorted(call, "redirect_uris")? {
        // Applications can have schemes of their own. These would run in the browser.
        let runs = |uri: &String| {
            let scheme = uri.split(':').next().unwrap_or_default().trim();
            ["javascript", "data", "vbscript"].contains(&&*scheme.to_lowercase())
        };
        if uris.iter().any(runs) {
            let text = "must be addresses of applications";
            return Err(Refusal::field("redirect_uris", text));
        }
        client.redirect_uris = uris;
    }
    if let Some(assignments) = sorted(call, "assignments")? {
        settings::check_known::<Assignment>(ctx, "assignments", &assignments)?;
        client.assignments = assignments;
    }
    client.id_token_ttl_s = call.fields.seconds("id_token_ttl").unwrap_or(client.id_token_ttl_s);
    client.access_token_ttl_s =
        call.fields.seconds("access_token_ttl").unwrap_or(client.access_token_ttl_s);
    let key = load_or_default(ctx, &client.key)?;
    if key.is_some_and(|key| client.id_token_ttl_s > key.verification_ttl_s) {
        let text = "is longer than the key's verification_ttl (a client's id_token_ttl cannot be greater than the verification_ttl of the key it references)";
        return Err(Refusal::field("id_token_ttl", text));
    }
    settings::save(ctx, call.param("name"), &client)?;
    let mut reply = Reply::none();
    reply.warnings.extend(fix_address(ctx)?);
    Ok(reply)
}

fn delete_client(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    if let Some(client) = settings::load::<Client>(ctx, call.param("name"))? {
        forget_id(ctx, &client.id)?;
    }
    settings::delete::<Client>(ctx, call)
}

/// Deletes what refers to a client by its ID.
pub(super) fn forget_id(ctx: &mut SysContext<'_>, id: &str) -> Result<(), Refusal> {
    let at = ids(ctx).with(id);
    ctx.txn.delete(&at)?;
    super::flow::delete_codes(ctx, id)
}

fn read_provider(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let provider = settings::load::<Provider>(ctx, name)?.ok_or(Refusal::NotFound)?;
    Ok(Reply::data(provider.show_with_url(ctx, name)?))
}

fn list_providers(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut keys = Vec::new();
    for name in settings::all::<Provider>(ctx)? {
        let is_listed = match text(call, "allowed_client_id") {
            Some(id) => {
                settings::load::<Provider>(ctx, &name)?.is_some_and(|found| found.allows(id))
            }
            None => true,
        };
        keys.extend(is_listed.then_some(name));
    }
    keys_with_info(listing::page(call, keys), |name| {
        let found = settings::load::<Provider>(ctx, name)?;
        found.map(|found| Ok(found.show_with_url(ctx, name)?.into())).transpose()
    })
}

pub(super) fn write_provider(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let known = settings::load::<Provider>(ctx, name)?;
    let mut provider = known.map_or_else(Provider::default, |known| (*known).clone());
    // What was read can be written again.
    let path = format!("{}/provider/{name}", url_below(ctx, ""));
    let origin = text(call, "issuer").and_then(|url| url.strip_suffix(&path));
    if let Some(origin) = origin.filter(|origin| is_origin(origin)) {
        origin.clone_into(&mut provider.issuer);
    } else if let Some(issuer) = issuer_field(call)? {
        provider.issuer = issuer;
    }
    if let Some(ids) = sorted(call, "allowed_client_ids")? {
        provider.allowed_client_ids = ids;
    }
    if let Some(scopes) = sorted(call, "scopes_supported")? {
        settings::check_known::<Scope>(ctx, "scopes_supported", &scopes)?;
        provider.scopes = scopes;
    }
    settings::save(ctx, name, &provider)?;
    let mut reply = Reply::none();
    if !provider.issuer.is_empty() {
        reply = reply.warn(NEW_ISSUER);
    }
    reply.warnings.extend(conflict(ctx, &provider.scopes)?);
    Ok(reply)
}

/// A warning if two scopes set the same claim.
fn conflict(ctx: &mut SysContext<'_>, scopes: &[String]) -> Result<Option<String>, Refusal> {
    let mut owners = BTreeMap::new();
    for name in scopes {
        let Some(scope) = settings::load::<Scope>(ctx, name)? else {
            continue;
        };
        for claim in template::claim_names(&scope.template) {
            if let Some(other) = owners.insert(claim.clone(), name) {
                return Ok(Some(format!(
                    "The scopes {other} and {name} both set the claim {claim}. A client that requests both gets only one value."
                )));
            }
        }
    }
    Ok(None)
}

pub(crate) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "oidc/client", |name, client: &Client| {
        HeldSecret::of(StolenKind::OidcClients, format!("oidc/client/{name}"), [&client.secret])
    })
};

#[cfg(test)]
mod tests {
    use super::without_loopback_port as split;

    #[test]
    fn only_the_port_of_a_loopback_address_is_ignored() {
        assert_eq!(split("http://127.0.0.1:77/cb"), Some(("http", "127.0.0.1", "/cb")));
        assert_eq!(split("http://[::1]?a"), Some(("http", "[::1]", "?a")));
        for uri in [
            "http://localhost.example/cb",
            "http://localhost:1@example/cb",
            "http://127.0.0.10/cb",
            "https://app:1/cb",
        ] {
            assert_eq!(split(uri), None, "{uri}");
        }
    }
}
