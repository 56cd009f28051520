//! Multi-factor login with TOTP codes, and codes for single requests that a policy demands.
//!
//! ```text
//! Engine  identity mount, "mfa", "settings"              → Settings: all methods and enforcements of a namespace
//!                         "mfa", "key", method, entity   → EnrolledKey, with the next time step that is acceptable
//!                         "mfa", "login", request id     → PendingLogin, until the client sends its codes
//! ```
//! - Every login reads the settings. The commit verifies this, so a login cannot miss a new enforcement.
//! - No token exists before all factors are checked: a pending login only stores who logged in.
//! - Accepting a code writes the next time step to the key's record. Of several requests with one code, on any nodes,
//!   only one can commit.
//! - Wrong codes are counted for the entity, whatever the auth method and spelling of the name, by the lockouts of the
//!   request pipeline. Correct passwords do not reset this count.

mod enforcements;
mod import;
mod keys;
mod logins;
mod methods;
mod own_password;

pub(crate) use enforcements::ROUTES as ENFORCEMENT_ROUTES;
pub(crate) use import::IMPORTS;
pub(crate) use keys::ROUTES as KEY_ROUTES;
pub use keys::lockout;
pub(crate) use keys::{HELD, move_keys, share_a_method};
pub use logins::{PendingLogin, Resumed, resume as resume_login};
pub(crate) use methods::ROUTES as METHOD_ROUTES;
pub use own_password::{accept_invitation, check_user_factors, invitation_rights};

use enforcements::Enforcement;
use holdfast_barrier::{Appended, FormatGate, Name, Stored, Txn, TxnError};
use holdfast_contract::{
    Client, Identity, Lockout, Login, MfaFactor, MfaRequirement, Refusal, SysContext, mounts,
};
use holdfast_types::{CanonPath, NamespaceId};
use methods::MfaMethod;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Maximum number of MFA passcodes per request. Further ones are ignored.
const CODES_MAX: usize = 16;
/// Default number of wrong codes after which an entity is locked out.
const ATTEMPTS: u32 = 5;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Settings {
    methods: Vec<MfaMethod>,
    enforcements: Vec<Enforcement>,
    /// By the method's id, for the methods that do not have the default.
    max_validation_attempts: BTreeMap<String, u32>,
}

impl Stored for Settings {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] = &[Appended {
        format: FormatGate::MFA_ATTEMPT_LIMIT,
        members: &["max_validation_attempts"],
    }];
}

impl Settings {
    fn load(txn: &mut Txn, namespace: NamespaceId) -> Result<Arc<Self>, TxnError> {
        let name = root(namespace).with("settings");
        Ok(txn.load(&name)?.unwrap_or_default())
    }

    fn store(&self, ctx: &mut SysContext<'_>) -> Result<(), TxnError> {
        self.store_in(ctx.txn, ctx.namespace)
    }

    fn store_in(&self, txn: &mut Txn, namespace: NamespaceId) -> Result<(), TxnError> {
        txn.store(&root(namespace).with("settings"), self)
    }

    /// A method's `max_validation_attempts`.
    fn attempts(&self, id: &str) -> u32 {
        self.max_validation_attempts.get(id).copied().unwrap_or(ATTEMPTS)
    }

    /// The method with this id or name.
    fn method(&self, id_or_name: &str) -> Option<&MfaMethod> {
        let by_id = self.methods.iter().find(|method| method.id == id_or_name);
        // Names are optional.
        let is_it = |method: &&MfaMethod| !id_or_name.is_empty() && method.name == id_or_name;
        by_id.or_else(|| self.methods.iter().find(is_it))
    }
}

/// Moves the keys and enforcements of an entity that is merged into another one.
pub(crate) fn follow_merge(
    txn: &mut Txn,
    namespace: NamespaceId,
    from: &str,
    to: &str,
) -> Result<(), TxnError> {
    move_keys(txn, namespace, from, Some(to))?;
    let mut settings = (*Settings::load(txn, namespace)?).clone();
    if !settings.enforcements.is_empty() {
        enforcements::rename_entity(&mut settings, from, to);
        settings.store_in(txn, namespace)?;
    }
    Ok(())
}

/// Adds the namespace to the response about a method or an enforcement.
fn with_namespace(ctx: &SysContext<'_>, mut shown: Json) -> Json {
    shown["namespace_id"] = crate::input::namespace_text(ctx.namespace).into();
    shown["namespace_path"] = ctx.namespace_path.into();
    shown
}

fn root(namespace: NamespaceId) -> Name {
    mounts::prefix(namespace, mounts::IDENTITY).with("mfa")
}

/// The codes of a request, each with the id or name of its method.
///
/// Has no `Debug`, because codes are secret.
pub struct Codes {
    given: Vec<(String, Zeroizing<String>)>,
    /// Whether the codes continue a pending login.
    resumes: bool,
}

impl Codes {
    /// The codes in the headers `X-Vault-MFA: method:code`.
    #[must_use]
    pub fn from_headers(client: &Client) -> Self {
        let headers = client.headers.get_all("x-vault-mfa").iter();
        let texts = headers.filter_map(|value| value.to_str().ok());
        let pairs = texts.filter_map(|text| text.split_once(':'));
        Self {
            given: pairs.take(CODES_MAX).map(|pair| code(pair.0, pair.1)).collect(),
            resumes: false,
        }
    }

    /// The codes in an object such as `{"method": ["code"]}`.
    fn from_payload(payload: &Json) -> Self {
        let members = payload.as_object().into_iter().flatten();
        let first = |value: &Json| match value {
            Json::Array(items) => items.first().and_then(Json::as_str).map(str::to_owned),
            value => value.as_str().map(str::to_owned),
        };
        let pairs =
            members.filter_map(|(method, value)| Some((method, Zeroizing::new(first(value)?))));
        Self {
            given: pairs.take(CODES_MAX).map(|pair| code(pair.0, &pair.1)).collect(),
            resumes: true,
        }
    }

    fn of(&self, method: &MfaMethod) -> Option<&str> {
        let is_it = |name: &String| *name == method.id || !name.is_empty() && *name == method.name;
        self.given.iter().find(|(name, _)| is_it(name)).map(|(_, code)| code.as_str())
    }
}

fn code(method: &str, text: &str) -> (String, Zeroizing<String>) {
    let text = text.trim();
    let text = text.strip_prefix("passcode=").unwrap_or(text);
    (method.trim().to_owned(), Zeroizing::new(text.to_owned()))
}

/// Checks the factors of a login. If the request contains no codes for them, stores the login and returns what is
/// missing; there must be no token then.
///
/// # Errors
/// [`Refusal::WrongCode`] when a code is wrong; [`Refusal::Denied`] after too many wrong codes.
pub fn check(
    ctx: &mut SysContext<'_>,
    login: &Login,
    identity: Option<&Identity>,
    path: &CanonPath,
    codes: &Codes,
) -> Result<Option<MfaRequirement>, Refusal> {
    let settings = Settings::load(ctx.txn, ctx.namespace)?;
    let enforced: Vec<_> =
        settings.enforcements.iter().filter(|one| one.applies(ctx.mount, identity)).collect();
    if enforced.is_empty() {
        return Ok(None);
    }
    let entity = identity.ok_or(Refusal::Denied)?;
    let factors = |one: &&Enforcement| {
        one.methods.iter().filter_map(|id| settings.method(id)).collect::<Vec<_>>()
    };
    if let Some(one) = enforced.iter().find(|one| factors(one).is_empty()) {
        // Only a migration creates such an enforcement.
        return Err(Refusal::Invalid(format!(
            "the login enforcement {} has no MFA method that Holdfast supports; an administrator must set its mfa_method_ids",
            one.name
        )));
    }
    let chosen = |one| factors(one).into_iter().find(|method| codes.of(method).is_some());
    if let Some(chosen) = enforced.iter().map(chosen).collect::<Option<Vec<_>>>() {
        redeem_all(ctx.txn, (ctx.namespace, &entity.id), &chosen, codes)?;
        return Ok(None);
    }
    if codes.resumes {
        let text = "must contain a code for each requirement";
        return Err(Refusal::field("mfa_payload", text));
    }
    let shown = |method: &MfaMethod| MfaFactor {
        id: method.id.clone(),
        kind: "totp".to_owned(),
        uses_passcode: true,
        name: method.name.clone(),
    };
    let constraint = |one: &&Enforcement| {
        let any = factors(one).into_iter().map(shown).collect();
        (one.name.clone(), any)
    };
    Ok(Some(MfaRequirement {
        constraints: enforced.iter().map(constraint).collect(),
        request_id: logins::store(ctx, login, path)?,
    }))
}

/// Checks the codes that a policy demands for a request: one for each of these methods, given by id or name.
///
/// # Errors
/// As [`check`]; [`Refusal::Invalid`] when a code is missing.
pub fn check_request(ctx: &mut SysContext<'_>, methods: &[String]) -> Result<(), Refusal> {
    if methods.is_empty() {
        return Ok(());
    }
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    // After a merge, its id differs from the one in the token.
    let entity = caller.identity.as_ref().ok_or(Refusal::Denied)?;
    // Policies and entity belong to the token's namespace.
    let settings = Settings::load(ctx.txn, caller.home.id)?;
    let known: Vec<_> = methods
        .iter()
        .map(|name| settings.method(name))
        .collect::<Option<_>>()
        .ok_or(Refusal::Denied)?;
    let codes = Codes::from_headers(ctx.client);
    if let Some(missing) = known.iter().find(|method| codes.of(method).is_none()) {
        return Err(Refusal::Invalid(format!(
            "this path requires an MFA code in the header X-Vault-MFA: {}:CODE",
            missing.label(),
        )));
    }
    redeem_all(ctx.txn, (caller.home.id, &entity.id), &known, &codes)
}

/// Checks one code for each method and marks it as used.
fn redeem_all(
    txn: &mut Txn,
    entity: (NamespaceId, &str),
    methods: &[&MfaMethod],
    codes: &Codes,
) -> Result<(), Refusal> {
    if Lockout::applies(txn, entity.0, mounts::IDENTITY, entity.1)? {
        return Err(Refusal::Denied);
    }
    for (at, method) in methods.iter().enumerate() {
        // One code satisfies all enforcements that accept the method.
        if !methods[..at].iter().any(|earlier| earlier.id == method.id) {
            let code = codes.of(method).unwrap_or_default();
            keys::redeem(txn, method, entity, code)?;
        }
    }
    Ok(())
}
