//! AppRole: services log in with a role ID and a secret ID.
//!
//! ```text
//! name/<role>                     RoleId     the role's ID
//! role/<role ID>                  Role
//! secret/<role key>/<accessor>    SecretId
//! imported/<role key>/<HMAC>      Link       the accessor of an imported secret ID
//! ```
//! - A login reads two records, the role and the secret ID. It writes one only if the secret ID has limited uses; two
//!   logins with the last use conflict, so that one fails.
//! - A secret ID is not stored. Its accessor is a keyed hash of it, so that it is found by either.
//! - The role key is random. A role that is deleted and created again has none of the old secret IDs. The leader deletes
//!   these, and secret IDs that have expired.
//! - Failed logins do not lock a role out by default: secret IDs cannot be guessed, and role IDs are no secret, so anyone
//!   could stop the services that use the role.

mod import;
mod login;
mod role;
mod secret_id;

use crate::fields::{LOGIN_FIELDS, token_field};
use holdfast_contract::fields::{duration, flag, inert, list, number, public, secret, text};
use holdfast_contract::{
    Class, Field, FieldKind, Guard, Kind, Method, RecordTopic, Route, TOKEN_POLICIES, join,
};

/// The kind.
pub(crate) static APPROLE: Kind = Kind::new(
    "approle",
    Class::Auth,
    "Log in with a role ID and a secret ID, for services.",
    &[ROLE_ROUTES, SECRET_ID_ROUTES],
)
.held(&[secret_id::held])
.topics(&[
    ("name", RecordTopic::Logins),
    (secret_id::FOLDER, RecordTopic::Credentials),
    ("imported", RecordTopic::Bookkeeping),
])
.limited_roles(secret_id::limited_roles)
.imports(&[import::IMPORTS])
.renew_login(login::renew)
.login_role(login::role_name)
.revived(secret_id::FOLDER, holdfast_contract::Callback::Confined(secret_id::delete_revived))
.without_lockout();

const ROLE: Field = public("role_name", FieldKind::Name, "Name of the role.").in_path();
const ROLE_ID: Field =
    secret("role_id", "Role ID that clients present at login; random by default.");
const SECRET_ID: Field = secret("secret_id", "The secret ID.");
const ACCESSOR: Field = text("secret_id_accessor", "Accessor of the secret ID.");
const BIND_SECRET_ID: Field =
    flag("bind_secret_id", "Whether a login requires a secret ID; true by default.");
const BOUND_CIDRS: Field = Field::new(
    "secret_id_bound_cidrs",
    FieldKind::TextList,
    "CIDR blocks from which services can log in.",
)
.formerly(&["bound_cidr_list"])
.public();
const NUM_USES: Field =
    number("secret_id_num_uses", "Number of logins that a secret ID allows; 0 means unlimited.");
const TTL: Field = duration(
    "secret_id_ttl",
    "TTL of secret IDs, at most the mount's `max_lease_ttl`; 0 means that they do not expire.",
);
const LOCAL: Field = inert(
    "local_secret_ids",
    FieldKind::Boolean,
    "There is no replication between clusters. It can only be set on creation.",
);

static ROLE_FIELDS: [Field; 7 + LOGIN_FIELDS.len()] =
    join([ROLE, ROLE_ID, BIND_SECRET_ID, BOUND_CIDRS, NUM_USES, TTL, LOCAL], LOGIN_FIELDS);

/// Fields of a new secret ID.
const NEW_SECRET_ID: [Field; 6] = [
    ROLE,
    Field::new(
        "metadata",
        FieldKind::Any,
        "Metadata of issued tokens: an object with string values, its JSON text, or `key=value` pairs.",
    ),
    list(
        "cidr_list",
        "CIDR blocks from which the secret ID can be used; must be a subset of the role's.",
    ),
    list(
        "token_bound_cidrs",
        "CIDR blocks from which issued tokens can be used; must be a subset of the role's.",
    ),
    number(
        "num_uses",
        "Number of logins that the secret ID allows; by default and at most the role's.",
    ),
    duration("ttl", "TTL of the secret ID; by default and at most the role's."),
];
static CUSTOM_SECRET_ID: [Field; 7] = join([SECRET_ID], NEW_SECRET_ID);

/// A route for one setting of a role. Its handlers find the field by the last component of the path.
const fn setting(pattern: &'static str, fields: &'static [Field]) -> Route {
    const METHODS: &[Method] = &[
        Method::read(role::read_setting),
        Method::write(role::write_setting),
        Method::delete(role::reset_setting),
    ];
    Route::new(pattern, "Reads, updates or resets one setting of a role.", fields, METHODS)
}

static ROLE_ROUTES: &[Route] = &[
    Route::new("login", "Logs in.", &[ROLE_ID, SECRET_ID], &[Method::write(login::login)])
        .guard(Guard::Open),
    Route::new("role", "Lists the roles.", &[], &[Method::list(role::list)]),
    Route::new(
        "role/{role_name}",
        "A role: rules for its secret IDs and settings of issued tokens.",
        &ROLE_FIELDS,
        &[Method::read(role::read), Method::write(role::write), Method::delete(role::delete)],
    )
    .merges()
    .exists(role::exists),
    Route::new(
        "role/{role_name}/role-id",
        "The role's ID.",
        &[ROLE, ROLE_ID],
        &[Method::read(role::read_role_id), Method::write(role::write_role_id)],
    ),
    setting("role/{role_name}/policies", &[ROLE, TOKEN_POLICIES]),
    setting("role/{role_name}/bound-cidr-list", &[ROLE, BOUND_CIDRS]),
    setting("role/{role_name}/secret-id-bound-cidrs", &[ROLE, BOUND_CIDRS]),
    setting("role/{role_name}/token-bound-cidrs", &[ROLE, token_field("token_bound_cidrs")]),
    setting("role/{role_name}/bind-secret-id", &[ROLE, BIND_SECRET_ID]),
    setting("role/{role_name}/secret-id-num-uses", &[ROLE, NUM_USES]),
    setting("role/{role_name}/secret-id-ttl", &[ROLE, TTL]),
    setting("role/{role_name}/token-num-uses", &[ROLE, token_field("token_num_uses")]),
    setting("role/{role_name}/token-ttl", &[ROLE, token_field("token_ttl")]),
    setting("role/{role_name}/token-max-ttl", &[ROLE, token_field("token_max_ttl")]),
    setting("role/{role_name}/period", &[ROLE, token_field("token_period")]),
    Route::new(
        "role/{role_name}/local-secret-ids",
        "Shows whether the role was created with `local_secret_ids`.",
        &[ROLE],
        &[Method::read(role::read_setting)],
    ),
];

static SECRET_ID_ROUTES: &[Route] = &[
    Route::new(
        "role/{role_name}/secret-id",
        "Generates a secret ID, or lists the secret ID accessors.",
        &NEW_SECRET_ID,
        &[Method::write(secret_id::generate), Method::list(secret_id::list)],
    ),
    Route::new(
        "role/{role_name}/custom-secret-id",
        "Adds a secret ID that the client chooses.",
        &CUSTOM_SECRET_ID,
        &[Method::write(secret_id::add_custom)],
    ),
    Route::new(
        "role/{role_name}/secret-id/lookup",
        "Shows a secret ID's settings.",
        &[ROLE, SECRET_ID],
        &[Method::query(secret_id::look_up)],
    ),
    Route::new(
        "role/{role_name}/secret-id/destroy",
        "Destroys a secret ID.",
        &[ROLE, SECRET_ID],
        &[Method::write(secret_id::destroy), Method::delete(secret_id::destroy)],
    ),
    Route::new(
        "role/{role_name}/secret-id-accessor/lookup",
        "Shows the settings of the secret ID with an accessor.",
        &[ROLE, ACCESSOR],
        &[Method::query(secret_id::look_up_accessor)],
    ),
    Route::new(
        "role/{role_name}/secret-id-accessor/destroy",
        "Destroys the secret ID with an accessor.",
        &[ROLE, ACCESSOR],
        &[Method::write(secret_id::destroy_accessor), Method::delete(secret_id::destroy_accessor)],
    ),
    Route::new(
        "tidy/secret-id",
        "Does nothing: the leader deletes expired secret IDs.",
        &[],
        &[Method::write(secret_id::tidy)],
    ),
];
