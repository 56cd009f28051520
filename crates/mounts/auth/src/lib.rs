//! Auth methods.
//!
//! A method is a [`Kind`]: routes over plain functions of a transaction. Its login handler returns who logged in; the pipeline
//! checks lockouts and creates the token. To add one, write a module and add it to [`KINDS`].

mod approle;
mod aws;
mod azure;
mod cert;
mod device;
mod fields;
mod gcp;
mod github;
mod import;
mod jwt;
mod kubernetes;
mod ldap;
mod password;
mod requests;
mod userpass;
mod written_form;

use holdfast_contract::{Kind, Refusal, check_length};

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
    &github::GITHUB,
    &azure::AZURE,
    &gcp::GCP,
];

/// Maximum size of a role name or user name of an auth method in bytes.
const NAME_BYTES_MAX: usize = 256;
/// Maximum number of roles per mount of the cert auth method. A login may have to try all of them.
const ROLES_MAX: usize = 1024;

/// A field's text, unless it is too long for a name.
fn short<'a>(field: &str, text: &'a str) -> Result<&'a str, Refusal> {
    check_length(field, text, NAME_BYTES_MAX)?;
    Ok(text)
}
