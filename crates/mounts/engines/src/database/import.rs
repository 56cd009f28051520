//! Imports of connections and static roles. They connect to no database.

use super::settings::Connection;
use super::static_role::StaticRole;
use super::{DATABASE, connection, root_rotation};
use crate::rotation;
use crate::support::{import, input};
use holdfast_contract::{Context, Import, Object, Refusal, check_length, described};
use serde::Deserialize;
use serde_json::Value as Json;

pub(super) static IMPORTS: &[Import] = &[
    Import {
        name: "connection",
        state: |ctx, name| import::state(connection::load(ctx, name)?),
        put,
        remove: connection::forget,
    },
    Import {
        name: "static-role",
        state: rotation::import::state::<StaticRole>,
        put: |ctx, name, data| {
            rotation::import::put::<StaticRole>(ctx, &DATABASE, "static-roles/", name, data)
        },
        remove: rotation::delete::<StaticRole>,
    },
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Description {
    /// The fields of `config/{name}`. `verify_connection` applies only to later writes.
    settings: Object,
    /// The root password that an unfinished rotation may have set.
    #[serde(default)]
    next_password: String,
}

fn put(ctx: &mut Context<'_>, name: &str, data: &Json) -> Result<(), Refusal> {
    let mut given: Description = described(data)?;
    check_length("next_password", &given.next_password, input::TEXT_BYTES_MAX)?;
    let field = "verify_connection".to_owned();
    let verifies = given.settings.insert(field, false.into());
    let call = import::call(&DATABASE, "config/", name, given.settings)?;
    let mut new = Connection::default();
    connection::update(ctx, &mut new, &call.fields)?;
    if !new.is_external() && !call.fields.payload().is_empty() {
        return Err(Refusal::field("settings", "has an unknown field"));
    }
    new.unverified = verifies == Some(Json::Bool(false));
    new.next_password = given.next_password;
    root_rotation::plan(ctx, name, &new, false)?;
    connection::ALL.store(ctx, name, &new)
}
