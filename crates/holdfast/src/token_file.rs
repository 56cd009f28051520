//! The token stored between commands, with mode 0600. `holdfast` writes `~/.holdfast-token`, and
//! only reads Vault's token helper and `~/.vault-token`. As `vault` or `bao`, it uses only those.

use crate::failure::{Failure, cannot};
use crate::new_file::replace;
use crate::output::print_stderr;
use crate::token_helper::TokenHelper;
use crate::vault;
use holdfast_client::Token;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const HOLDFAST_FILE: &str = ".holdfast-token";
const VAULT_FILE: &str = ".vault-token";
/// Maximum size of a token file in bytes. A larger file is ignored.
const BYTES_MAX: u64 = 64 * 1024;

/// Reads the stored token, if there is one.
pub(crate) fn read(home: &Path) -> Option<Token> {
    let file = || token_in(&home.join(VAULT_FILE));
    if vault::is_link() {
        return from_helper(home).unwrap_or_else(file);
    }
    read_own(home)
        .or_else(|| from_helper(home).flatten())
        .or_else(file)
}

/// The token of the helper; `None` without a helper. A failure causes only a warning, because the
/// command may need no token.
fn from_helper(home: &Path) -> Option<Option<Token>> {
    let token = TokenHelper::configured(home)
        .transpose()?
        .and_then(|helper| helper.get())
        .inspect_err(|failure| print_stderr(&format!("warning: {}", failure.text)));
    Some(token.ok().filter(|token| !token.is_empty()))
}

/// Reads the token that `login` has stored under the program's current name.
pub(crate) fn read_login(home: &Path) -> Option<Token> {
    if vault::is_link() {
        read(home)
    } else {
        read_own(home)
    }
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
    if let Some(helper) = helper_of_login(home)? {
        return helper.store(token);
    }
    let path = file_of_login(home);
    replace(&path, token.expose()).map_err(cannot("write", &path))?;
    Ok(path)
}

/// Deletes the token that [`write()`] has stored.
pub(crate) fn erase(home: &Path) -> Result<(), Failure> {
    if let Some(helper) = helper_of_login(home)? {
        return helper.erase();
    }
    let path = file_of_login(home);
    std::fs::remove_file(&path).map_err(cannot("delete", &path))
}

fn helper_of_login(home: &Path) -> Result<Option<TokenHelper>, Failure> {
    if vault::is_link() {
        TokenHelper::configured(home)
    } else {
        Ok(None)
    }
}

fn file_of_login(home: &Path) -> PathBuf {
    home.join(if vault::is_link() {
        VAULT_FILE
    } else {
        HOLDFAST_FILE
    })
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
