//! Validates paths of secrets. The path of a secret is neither empty nor a directory.

use holdfast_contract::{Call, Refusal};

/// The path of a secret to read.
///
/// # Errors
/// [`Refusal::NotFound`] for an empty path and for directories.
pub(crate) fn readable(call: &Call) -> Result<&str, Refusal> {
    let path = call.param("path");
    if path.is_empty() || call.path.is_directory() {
        return Err(Refusal::NotFound);
    }
    Ok(path)
}

/// The path of a secret to write or delete.
///
/// # Errors
/// [`Refusal::Invalid`] for an empty path and for directories.
pub(crate) fn writable(call: &Call) -> Result<&str, Refusal> {
    let path = call.param("path");
    if path.is_empty() {
        return Err(Refusal::Invalid("missing path".to_owned()));
    }
    if call.path.is_directory() {
        return Err(Refusal::field("path", "must not end in a slash"));
    }
    Ok(path)
}

/// The components of a path within a mount.
pub(crate) fn components(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|component| !component.is_empty())
}
