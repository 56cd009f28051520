//! Auth methods, tokens and identities.

mod approle;
mod aws;
mod azure;
mod cert;
mod device;
mod fields;
mod gcp;
mod github;
mod identity;
mod identity_parity;
mod identity_tokens;
mod jwt;
mod kubernetes;
mod ldap;
mod mfa;
mod read_back;
mod tokens;
mod userpass;
