//! Imports of the settings and of static roles. They send no request to AWS.

use super::AWS;
use super::root::{ROOT, TERMS};
use super::static_role::StaticRole;
use crate::rotation;
use crate::support::{cloud, import};
use holdfast_contract::Import;

pub(super) static IMPORTS: &[Import] = &[
    import::settings!("root", AWS, "config/root", ROOT, cloud::check_no_leases),
    import::settings!("lease", AWS, "config/lease", TERMS),
    Import {
        name: "static-role",
        state: rotation::import::state::<StaticRole>,
        put: |ctx, name, data| {
            rotation::import::put::<StaticRole>(ctx, &AWS, "static-roles/", name, data)
        },
        remove: rotation::delete::<StaticRole>,
    },
];
