//! Google Cloud: service accounts with their tokens, keys and roles, Secret Manager, and what logins
//! need to know about accounts and instances.

mod accounts;
mod client;
mod compute;
pub(crate) mod identity;
mod key;
mod key_file;
mod policy;
mod resource;
mod secrets;
mod signer;

pub use accounts::{AccessToken, Account, email_of, key_digest};
pub use client::{Client, ServiceAccount};
pub use compute::Instance;
pub use holdfast_cloud::google::ALL_APIS;
pub use identity::enable_identity;
pub use key::Key;
pub use key_file::KeyFile;
pub use resource::Resource;
pub use secrets::{Project, SecretOptions};
pub use signer::{Signer, verify_jwt};

use url::form_urlencoded::byte_serialize;

fn escape(text: &str) -> String {
    byte_serialize(text.as_bytes()).collect()
}

/// The last part of a resource's name.
fn id_of(name: &str) -> String {
    name.rsplit('/').next().unwrap_or_default().to_owned()
}
