//! The token stored between commands, with mode 0600. `holdfast` writes `~/.holdfast-token`, and
//! only reads Vault's token helper and `~/.vault-token`. As `vault` or `bao`, it uses only those.

use crate::dialect::Dialect;
use crate::failure::{Failure, cannot};
use crate::new_file::{OutputFile, replace};
use crate::output::print_stderr;
use crate::remembered_login::RememberedLogin;
use crate::token_helper::TokenHelper;
use holdfast_client::Token;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const HOLDFAST_FILE: &str = ".holdfast-token";
const VAULT_FILE: &str = ".vault-token";
/// Maximum size of a token file in bytes. A larger file is ignored.
const BYTES_MAX: u64 = 64 * 1024;

/// Reads the stored token, if there is one.
pub(crate) fn read(home: &Path, dialect: Dialect) -> Option<Token> {
    let own = (!dialect.is_vault()).then(|| read_own(home));
    own.flatten().or_else(|| read_of_vault(home, dialect))
}

/// Reads the token that Vault's CLI has stored.
pub(crate) fn read_of_vault(home: &Path, dialect: Dialect) -> Option<Token> {
    match from_helper(home, dialect) {
        FromHelper::Token(token) => Some(token),
        FromHelper::NoToken if dialect.is_vault() => None,
        FromHelper::NoHelper | FromHelper::NoToken => token_in(&home.join(VAULT_FILE)),
    }
}

/// What Vault's token helper has answered.
enum FromHelper {
    NoHelper,
    /// The helper has no token, or has failed.
    NoToken,
    Token(Token),
}

/// Asks the token helper. A failure causes only a warning, because the command may need no token.
fn from_helper(home: &Path, dialect: Dialect) -> FromHelper {
    let Some(helper) = TokenHelper::configured(home, dialect).transpose() else {
        return FromHelper::NoHelper;
    };
    let token = helper
        .and_then(|helper| helper.get())
        .inspect_err(|failure| print_stderr(&format!("warning: {}", failure.text)));
    token.ok().filter(|token| !token.is_empty()).map_or(FromHelper::NoToken, FromHelper::Token)
}

/// Reads the token that `login` has stored under the program's current name.
pub(crate) fn read_login(home: &Path, dialect: Dialect) -> Option<Token> {
    if dialect.is_vault() { read(home, dialect) } else { read_own(home) }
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
pub fn write(home: &Path, token: &Token, dialect: Dialect) -> Result<PathBuf, Failure> {
    if let Some(helper) = helper_of_login(home, dialect)? {
        return helper.store(token);
    }
    let path = file_of_login(home, dialect);
    replace(&path, token.expose()).map_err(cannot("write", &path))?;
    Ok(path)
}

/// Deletes the token that [`write()`] has stored.
pub(crate) fn erase(home: &Path, dialect: Dialect) -> Result<(), Failure> {
    if let Some(helper) = helper_of_login(home, dialect)? {
        return helper.erase();
    }
    if !dialect.is_vault() {
        RememberedLogin::erase(home)?;
    }
    let path = file_of_login(home, dialect);
    OutputFile::remove(&path).map_err(cannot("delete", &path))
}

fn helper_of_login(home: &Path, dialect: Dialect) -> Result<Option<TokenHelper>, Failure> {
    if dialect.is_vault() { TokenHelper::configured(home, dialect) } else { Ok(None) }
}

fn file_of_login(home: &Path, dialect: Dialect) -> PathBuf {
    home.join(if dialect.is_vault() { VAULT_FILE } else { HOLDFAST_FILE })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn stored_token_is_readable_only_by_owner() {
        let home = tempfile::tempdir().unwrap();
        assert!(read(home.path(), Dialect::Holdfast).is_none());
        std::fs::write(home.path().join(VAULT_FILE), "hvs.old\n").unwrap();
        assert_eq!(read(home.path(), Dialect::Holdfast).unwrap().expose(), "hvs.old");
        std::fs::write(home.path().join(HOLDFAST_FILE), "x").unwrap();
        std::fs::set_permissions(
            home.path().join(HOLDFAST_FILE),
            std::fs::Permissions::from_mode(0o644),
        )
        .unwrap();
        let path = write(home.path(), &Token::new("hvs.new"), Dialect::Holdfast).ok().unwrap();
        assert_eq!(read(home.path(), Dialect::Holdfast).unwrap().expose(), "hvs.new");
        assert_eq!(std::fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
