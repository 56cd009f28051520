//! Imports of the settings, which have no route that deletes them.

use super::RABBITMQ;
use super::connection::{CONNECTION, TERMS};
use crate::support::{cloud, import};
use holdfast_contract::{Context, Import, Object, Refusal, described};
use serde_json::Value as Json;

pub(super) static IMPORTS: &[Import] = &[
    Import {
        name: "connection",
        state: |ctx, _| import::state(CONNECTION.load(ctx)?),
        put,
        remove: |ctx, _| import::remove(ctx, &CONNECTION, cloud::check_no_leases),
    },
    import::settings!("lease", RABBITMQ, "config/lease", TERMS),
];

fn put(ctx: &mut Context<'_>, _: &str, data: &Json) -> Result<(), Refusal> {
    let mut settings: Object = described(data)?;
    settings.insert("verify_connection".to_owned(), false.into());
    import::write(ctx, &RABBITMQ, "config/connection", &Json::Object(settings))
}
