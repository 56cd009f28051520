//! SSH: signs certificates of users and hosts, and issues one-time passwords. Compatible with Vault.
//!
//! Records below the mount:
//!
//! | name | content |
//! |---|---|
//! | `ca` | the key that signs certificates |
//! | `role/{name}` | a role |
//! | `otp/{hash}` | a one-time password that has not been used |
//! | `zero-address` | the roles whose one-time passwords are valid for any address |

mod authority;
mod certificate;
mod import;
mod key;
mod otp;
mod principals;
mod role;

use holdfast_contract::{Class, Kind, RecordTopic};

/// The SSH engine.
pub(crate) static SSH: Kind = Kind::new(
    "ssh",
    Class::Secret,
    "Certificates and one-time passwords for SSH.",
    &[authority::ROUTES, role::ROUTES, certificate::ROUTES, otp::ROUTES],
)
.held(&[authority::HELD])
.topics(&[("ca", RecordTopic::Keys), ("otp", RecordTopic::Bookkeeping)])
.leased_folders(&["otp"])
.leases(&otp::LEASES)
.imports(&[import::IMPORTS]);
