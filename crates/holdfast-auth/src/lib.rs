//! Auth methods.
//!
//! A method is a [`Kind`]: routes over plain functions of a transaction. Its login handler returns who logged in; the pipeline
//! checks lockouts and creates the token. To add one, write a module and add it to [`KINDS`].

mod approle;
mod aws;
mod cert;
mod device;
mod fields;
mod jwt;
mod kubernetes;
mod ldap;
mod password;
mod requests;
mod userpass;

use holdfast_contract::{Context, Kind, Refusal};

/// All auth methods.
pub static KINDS: &[&Kind] = &[
    &userpass::USERPASS,
    &approle::APPROLE,
    &cert::CERT,
    &device::DEVICE,
    &kubernetes::KUBERNETES,
    &jwt::JWT,
    &jwt::OIDC,
    &ldap::LDAP,
    &aws::AWS,
];

/// Longest name of a role or user, in bytes.
const NAME_BYTES_MAX: usize = 256;
/// Maximum number of roles that a login may have to search.
const ROLES_MAX: usize = 1024;

/// A field's text, unless it is too long for a name.
fn short<'a>(field: &str, text: &'a str) -> Result<&'a str, Refusal> {
    if text.len() > NAME_BYTES_MAX {
        let why = format!("is longer than {NAME_BYTES_MAX} bytes");
        return Err(Refusal::field(field, &why));
    }
    Ok(text)
}

/// The display name of a user's tokens: the path of the auth method and the user's name.
fn display_name(ctx: &Context<'_>, user: &str) -> String {
    let mount = ctx.mount.path.trim_start_matches("auth/");
    format!("{}-{user}", mount.trim_end_matches('/'))
}
