//! Identities: who is behind a token, and additional factors at login.

mod aliases;
mod entities;
mod groups;
mod import;
mod input;
mod login_metadata;
mod logins;
mod members;
mod mfa;
mod offboarding;
mod oidc;
mod policy_holders;
mod records;
mod spellings;
mod store;

pub use logins::{find, has_aliases, is_enabled, load, login, remove_aliases, update_groups};
pub use mfa::{
    Codes, PendingLogin, Resumed, accept_invitation, check as check_factors, check_request,
    check_user_factors, invitation_rights, lockout as mfa_lockout, resume_login,
};
pub use policy_holders::{Holder, holders};

use holdfast_contract::{Callback, Class, Kind, RecordTopic};

/// The mount kind of `identity/`.
pub static IDENTITY: Kind = Kind::new(
    "identity",
    Class::Builtin,
    "Entities, groups, login MFA, identity tokens and the OIDC provider.",
    &[
        entities::ROUTES,
        aliases::ROUTES,
        groups::ROUTES,
        mfa::KEY_ROUTES,
        mfa::METHOD_ROUTES,
        mfa::ENFORCEMENT_ROUTES,
        oidc::KEY_ROUTES,
        oidc::TOKEN_ROUTES,
        oidc::PROVIDER_ROUTES,
        oidc::FLOW_ROUTES,
    ],
)
.held(&[mfa::HELD, oidc::HELD_KEYS, oidc::HELD_CLIENTS])
.revived("entity", Callback::Sys(offboarding::repeat_after_restore))
.topics(&[
    ("entity", RecordTopic::Entities),
    ("group", RecordTopic::Groups),
    ("mfa", RecordTopic::Mfa),
    ("entity-name", RecordTopic::Bookkeeping),
    ("entity-alias", RecordTopic::Bookkeeping),
    ("entity-login", RecordTopic::Bookkeeping),
    ("group-name", RecordTopic::Bookkeeping),
    ("group-alias", RecordTopic::Bookkeeping),
    ("group-login", RecordTopic::Bookkeeping),
    ("login-metadata", RecordTopic::Bookkeeping),
    ("member", RecordTopic::Bookkeeping),
])
.sys_imports(&[import::IMPORTS, mfa::IMPORTS, oidc::IMPORTS]);
