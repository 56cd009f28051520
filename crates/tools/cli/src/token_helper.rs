//! Vault's token helper: a program, named in `~/.vault`, that stores the token in place of a file.

use crate::dialect::Dialect;
use crate::failure::{Failure, cannot};
use crate::input;
use holdfast_client::Token;
use holdfast_hcl::Node;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use zeroize::Zeroizing;

/// A program that implements the operations `get`, `store` and `erase`.
pub(crate) struct TokenHelper(PathBuf);

impl TokenHelper {
    /// The helper that the configuration of Vault's CLI names, if any.
    pub(crate) fn configured(home: &Path, dialect: Dialect) -> Result<Option<Self>, Failure> {
        let chosen = dialect.variable("CONFIG_PATH");
        let of_bao =
            Some(home.join(".bao")).filter(|file| dialect == Dialect::Bao && file.is_file());
        let file = chosen.map(PathBuf::from).or(of_bao).unwrap_or_else(|| home.join(".vault"));
        if !file.is_file() {
            return Ok(None);
        }
        let members =
            holdfast_hcl::read_config(&input::file_text(&file)?).map_err(cannot("read", &file))?;
        let helper = members.iter().find(|member| member.key == "token_helper");
        match helper.map(|member| &member.value) {
            None => Ok(None),
            Some(Node::Text(path)) if path.is_empty() => Ok(None),
            Some(Node::Text(path)) if Path::new(path).is_absolute() => Ok(Some(Self(path.into()))),
            Some(_) => Err(Failure::local(format!(
                "token_helper in {} must be the absolute path of a program",
                file.display()
            ))),
        }
    }

    pub(crate) fn get(&self) -> Result<Token, Failure> {
        Ok(Token::new(String::from_utf8_lossy(&self.run("get", "")?)))
    }

    /// Returns the path of the helper.
    pub(crate) fn store(self, token: &Token) -> Result<PathBuf, Failure> {
        self.run("store", token.expose())?;
        Ok(self.0)
    }

    pub(crate) fn erase(&self) -> Result<(), Failure> {
        self.run("erase", "").map(drop)
    }

    fn run(&self, operation: &str, input: &str) -> Result<Zeroizing<Vec<u8>>, Failure> {
        let failed = cannot("run the token helper", &self.0);
        let mut child = Command::new(&self.0)
            .arg(operation)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(failed)?;
        let written = child.stdin.take().map(|mut pipe| pipe.write_all(input.as_bytes()));
        let output = child.wait_with_output().map_err(failed)?;
        let printed = Zeroizing::new(output.stdout);
        if !output.status.success() {
            let (path, status) = (self.0.display(), output.status);
            let text = format!("the token helper {path} failed to {operation} the token: {status}");
            return Err(Failure::local(text));
        }
        written.transpose().map_err(failed)?;
        Ok(printed)
    }
}
