//! Certificates: the cluster's authority, the certificates that it issues, and the identity of one node.

mod authority;
mod identity;
mod invitation;
mod names;
mod request;
mod secret_file;
mod signature;

pub use authority::{AuthorityError, ClusterAuthority, IssuedCertificate};
pub use identity::{Identity, IdentityError, certificate_expires_at};
pub use invitation::Invitation;
pub use names::{ClusterName, ClusterNameError, normal_name};
pub use request::{CertificateRequest, NodeKey};
pub use secret_file::{replace_public_file, replace_secret_file, write_secret_file};
pub use signature::is_signed_by_authority;

pub(crate) use names::node_of_chain;
