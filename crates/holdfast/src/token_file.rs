//! The token stored between commands: `~/.holdfast-token`, mode 0600. Vault's `~/.vault-token` is read but never written.

use crate::failure::{Failure, cannot};
use crate::new_file::replace;
use crate::output::print_stderr;
use holdfast_client::Token;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const HOLDFAST_FILE: &str = ".holdfast-token";
const VAULT_FILE: &str = ".vault-token";
/// Maximum size of a token file in bytes. A larger file is ignored.
const BYTES_MAX: u64 = 64 * 1024;

/// Reads the stored token, if there is one.
pub(crate) fn read(home: &Path) -> Option<Token> {
    read_own(home).or_else(|| token_in(&home.join(VAULT_FILE)))
}

/// Reads the token that `holdfast login` has stored.
pub(crate) fn read_own(home: &Path) -> Option<Token> {
    token_in(&home.join(HOLDFAST_FILE))
}

/// A file that is not a text causes only a warning, because the command may need no token.
fn token_in(path: &Path) -> Option<Token> {
    if std::fs::metadata(path).ok()?.len() > BYTES_MAX {
        return None;
    }
    let text = holdfast_text::read(path).inspect_err(|error| {
        if error.kind() == ErrorKind::InvalidData {
            print_stderr(&format!("warning: cannot read {}: {error}", path.display()));
        }
    });
    Some(Token::new(text.ok()?.as_str())).filter(|token| !token.is_empty())
}

/// Stores a token. Replaces the file atomically; only its owner can read it, whatever mode the old file had.
pub(crate) fn write(home: &Path, token: &Token) -> Result<PathBuf, Failure> {
    let path = home.join(HOLDFAST_FILE);
    replace(&path, token.expose()).map_err(cannot("write", &path))?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn stored_token_is_readable_only_by_owner() {
        let home = tempfile::tempdir().unwrap();
        assert!(read(home.path()).is_none());
        std::fs::write(home.path().join(VAULT_FILE), "hvs.old\n").unwrap();
        assert_eq!(read(home.path()).unwrap().expose(), "hvs.old");
        std::fs::write(home.path().join(HOLDFAST_FILE), "x").unwrap();
        std::fs::set_permissions(
            home.path().join(HOLDFAST_FILE),
            std::fs::Permissions::from_mode(0o644),
        )
        .unwrap();
        let path = write(home.path(), &Token::new("hvs.new")).ok().unwrap();
        assert_eq!(read(home.path()).unwrap().expose(), "hvs.new");
        assert_eq!(
            std::fs::metadata(path).unwrap().permissions().mode() & 0o777,
            0o600
        );
    }
}
