//! Input of commands: `key=value` arguments, files, standard input, hidden prompts. Errors never contain a value.

use crate::dialect::Dialect;
use crate::failure::{Failure, cannot};
use crate::output::{print_stderr, printable};
use holdfast_text::{LineEnds, decode};
use serde_json::{Map, Value as Json};
use signal_hook::consts::SIGINT;
use signal_hook::flag::register_conditional_default;
use std::error::Error;
use std::fs::File;
use std::io::{ErrorKind, IsTerminal, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use zeroize::Zeroizing;

const STDIN: &str = "standard input";

type Bytes = Zeroizing<Vec<u8>>;

fn unreadable(name: &str, error: &dyn Error) -> Failure {
    Failure::caused_by(&printable(&format!("cannot read {name}")), error)
}

/// Reads all of standard input. Its lines end with LF.
pub fn stdin_text() -> Result<Zeroizing<String>, Failure> {
    decoded(&stdin_bytes()?, STDIN, LineEnds::Lf)
}

/// Reads a text file. Its lines end with LF.
pub(crate) fn file_text(path: &Path) -> Result<Zeroizing<String>, Failure> {
    holdfast_text::read(path).map_err(|error| unreadable(&path.to_string_lossy(), &error))
}

/// Reads a file that holds one value, such as a password or a key. See [`without_line_break`].
pub(crate) fn file_value(path: &Path) -> Result<String, Failure> {
    let text = decoded(&file_bytes(path)?, &path.to_string_lossy(), LineEnds::Keep)?;
    Ok(without_line_break(&text).to_owned())
}

/// Reads a file with certificates or keys.
pub(crate) fn pem(path: &Path) -> Result<Bytes, Failure> {
    holdfast_text::read_pem(path).map_err(|error| unreadable(&path.to_string_lossy(), &error))
}

/// Reads CA certificates from a file, or from the text files in a directory.
pub(crate) fn authorities(path: &Path) -> Result<Vec<u8>, Failure> {
    if !path.is_dir() {
        return Ok(pem(path)?.to_vec());
    }
    let mut all = Vec::new();
    for file in holdfast_client::ca_files(path).map_err(cannot("read", path))? {
        match holdfast_text::read_pem(&file) {
            // Such directories also contain binary key stores.
            Err(error) if error.kind() == ErrorKind::InvalidData => {}
            pem => all.extend(pem.map_err(cannot("read", &file))?.iter().chain(b"\n")),
        }
    }
    Ok(all)
}

fn stdin_bytes() -> Result<Bytes, Failure> {
    holdfast_text::read_bytes(std::io::stdin().lock()).map_err(|error| unreadable(STDIN, &error))
}

pub(crate) fn file_bytes(path: &Path) -> Result<Bytes, Failure> {
    File::open(path)
        .and_then(holdfast_text::read_bytes)
        .map_err(|error| unreadable(&path.to_string_lossy(), &error))
}

fn decoded(bytes: &[u8], name: &str, line_ends: LineEnds) -> Result<Zeroizing<String>, Failure> {
    decode(bytes, line_ends).map_err(|error| unreadable(name, &error))
}

/// A value to store, and a warning about it. As in Vault's CLI, UTF-8 stays the same byte for
/// byte. JSON cannot carry other bytes, so UTF-16 is converted.
fn exact(bytes: &[u8], name: &str) -> Result<(Zeroizing<String>, Option<&'static str>), Failure> {
    let Ok(text) = std::str::from_utf8(bytes) else {
        let hint = "To store the bytes as they are, encode them first, such as with `base64`.";
        let text = decoded(bytes, name, LineEnds::Keep).map_err(|why| why.with_hint(hint))?;
        let warning = "is in UTF-16; the value is its text in UTF-8";
        return Ok((text, Some(warning)));
    };
    let warning = if text.starts_with('\u{feff}') {
        Some("begins with a byte order mark, which stays a part of the value")
    } else if text.contains('\0') {
        Some("has NUL bytes, as UTF-16 does; they stay a part of the value")
    } else {
        None
    };
    Ok((Zeroizing::new(text.to_owned()), warning))
}

/// A token or key share from an argument, standard input (`-`) or a hidden prompt, without surrounding white space.
pub fn secret(given: Option<&str>, prompt: &str) -> Result<Zeroizing<String>, Failure> {
    let secret = match given {
        // A terminal would show what is typed.
        Some("-") if std::io::stdin().is_terminal() => prompted(match prompt {
            "" => "Value (hidden): ",
            prompt => prompt,
        })?,
        Some("-") => stdin_text()?,
        Some(given) => Zeroizing::new(given.to_owned()),
        None => prompted(prompt)?,
    };
    not_empty(secret.trim())
}

/// A password from an argument or a hidden prompt. Only a line break at its end is removed: spaces may belong to it.
pub(crate) fn password(given: Option<&str>) -> Result<Zeroizing<String>, Failure> {
    let password = match given {
        Some(given) => Zeroizing::new(given.to_owned()),
        None => prompted("Password (hidden): ")?,
    };
    let line = password.strip_suffix('\n').unwrap_or(&password);
    not_empty(line.strip_suffix('\r').unwrap_or(line))
}

pub(crate) fn prompted(prompt: &str) -> Result<Zeroizing<String>, Failure> {
    if !std::io::stdin().is_terminal() {
        return Err(Failure::local(
            "cannot prompt without a terminal: pass the value on standard input with `-`",
        ));
    }
    hidden_line(prompt)
        .map(Zeroizing::new)
        .map_err(|error| Failure::caused_by("cannot read from the terminal", &error))
}

/// At Ctrl-C, `rpassword` raises SIGINT while the terminal's echo is still off. So the signal takes
/// effect only after it has restored the terminal.
fn hidden_line(prompt: &str) -> std::io::Result<String> {
    // A handler cannot be removed, so outside of prompts it does what the default does.
    static ENDS_PROCESS: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| {
        let ends = Arc::new(AtomicBool::new(true));
        // Fails only for signals that cannot have a handler.
        let _registered = register_conditional_default(SIGINT, Arc::clone(&ends));
        ends
    });
    ENDS_PROCESS.store(false, Ordering::SeqCst);
    let typed = rpassword::prompt_password(prompt);
    ENDS_PROCESS.store(true, Ordering::SeqCst);
    if matches!(&typed, Err(error) if error.kind() == ErrorKind::Interrupted) {
        signal_hook::low_level::raise(SIGINT)?;
    }
    typed
}

/// Asks before something is deleted or replaced. Scripts have no terminal and must pass `--yes`.
pub(crate) fn confirm(question: &str, skip: bool) -> Result<(), Failure> {
    if skip {
        return Ok(());
    }
    if !std::io::stdin().is_terminal() {
        let text = "cannot ask without a terminal: pass --yes";
        return Err(Failure::local(text));
    }
    let unreadable = |error| Failure::caused_by("cannot read from the terminal", &error);
    write!(std::io::stderr(), "{question} [y/N] ").map_err(unreadable)?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).map_err(unreadable)?;
    if is_yes(&answer) {
        return Ok(());
    }
    Err(Failure::local("nothing was changed"))
}

fn is_yes(answer: &str) -> bool {
    ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())
}

fn not_empty(secret: &str) -> Result<Zeroizing<String>, Failure> {
    if secret.is_empty() {
        return Err(Failure::local("the value is empty"));
    }
    Ok(Zeroizing::new(secret.to_owned()))
}

/// Builds an object from arguments: `key=value`, `key=@file`, `key=-` (hidden prompt or standard input), `@file.json`, or `-` for
/// JSON on standard input. `\@` begins a value with a literal `@`. Repeated keys become a list.
pub(crate) fn object(args: &[String], dialect: Dialect) -> Result<Map<String, Json>, Failure> {
    Builder::new(Purpose::Data(dialect)).object(args)
}

/// Like [`object`], for a login: how a file was saved is not a part of the credential in it.
pub(crate) fn credentials(args: &[String]) -> Result<Map<String, Json>, Failure> {
    Builder::new(Purpose::Login).object(args)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Data(Dialect),
    Login,
}

struct Builder<'a> {
    purpose: Purpose,
    /// `None` when it has been read.
    stdin: Option<&'a dyn Fn() -> Result<Bytes, Failure>>,
    prompts: bool,
}

impl Builder<'_> {
    fn new(purpose: Purpose) -> Self {
        Self { purpose, stdin: Some(&stdin_bytes), prompts: std::io::stdin().is_terminal() }
    }

    fn object(&mut self, args: &[String]) -> Result<Map<String, Json>, Failure> {
        let mut object = Map::new();
        let is_vault = matches!(self.purpose, Purpose::Data(dialect) if dialect.is_vault());
        // Empty variables alone must not overwrite a secret with nothing.
        let skips_empty = is_vault && args.iter().any(|arg| !arg.is_empty());
        // For Vault, `@a=b` has the key `@a`.
        let is_file = |path: &&str| !is_vault || !path.contains('=') || Path::new(path).exists();
        for (number, arg) in (1..).zip(args) {
            if skips_empty && arg.is_empty() {
                continue;
            }
            if arg == "-" {
                let text = decoded(&self.stdin()?, STDIN, LineEnds::Lf)?;
                object.extend(parsed(&text, STDIN)?);
            } else if let Some(path) = arg.strip_prefix('@').filter(is_file) {
                object.extend(parsed(&file_text(Path::new(path))?, path)?);
            } else {
                let pair = arg.split_once('=').filter(|(key, _)| !key.is_empty());
                let (key, value) = pair.ok_or_else(|| {
                    Failure::local(format!("argument {number} is not key=value, @file or -"))
                })?;
                let value = self.value(key, value)?;
                add(&mut object, key, value);
            }
        }
        Ok(object)
    }

    fn value(&mut self, key: &str, value: &str) -> Result<Json, Failure> {
        let text = match value {
            "-" if self.prompts => prompted(&format!("{key} (hidden): "))?.to_string(),
            "-" => {
                let bytes = self.stdin()?;
                let text = self.text(&bytes, STDIN)?;
                // Vault stores the final line break.
                if matches!(self.purpose, Purpose::Data(dialect) if dialect.is_vault()) {
                    text.to_string()
                } else {
                    without_line_break(&text).to_owned()
                }
            }
            _ => match value.strip_prefix('@') {
                // The rest may be a secret that begins with @, so the error leaves it out.
                Some(path) if Path::new(path).try_exists().is_ok_and(|exists| !exists) => {
                    return Err(Failure::local(printable(&format!(
                        "cannot read the file for {key}: it does not exist. For a value that begins with @, write \\@"
                    ))));
                }
                Some(path) if self.purpose == Purpose::Login => file_value(Path::new(path))?,
                Some(path) => self.text(&file_bytes(Path::new(path))?, path)?.to_string(),
                None if value.starts_with("\\@") => value.replacen('\\', "", 1),
                None => value.to_owned(),
            },
        };
        Ok(Json::String(text))
    }

    fn text(&self, bytes: &[u8], name: &str) -> Result<Zeroizing<String>, Failure> {
        if self.purpose == Purpose::Login {
            return decoded(bytes, name, LineEnds::Keep);
        }
        let (text, warning) = exact(bytes, name)?;
        if let Some(warning) = warning {
            print_stderr(&printable(&format!("warning: {name} {warning}")));
        }
        Ok(text)
    }

    fn stdin(&mut self) -> Result<Bytes, Failure> {
        let read = self.stdin.take();
        read.ok_or_else(|| Failure::local("standard input can be used only once"))?()
    }
}

/// A single line without its line break, which `echo` and here-strings add. Longer texts, such as certificates, are kept.
fn without_line_break(text: &str) -> &str {
    let line = text.strip_suffix('\n').unwrap_or(text);
    let line = line.strip_suffix('\r').unwrap_or(line);
    if line.contains('\n') { text } else { line }
}

fn add(object: &mut Map<String, Json>, key: &str, value: Json) {
    match object.get_mut(key) {
        None => {
            object.insert(key.to_owned(), value);
        }
        Some(Json::Array(list)) => list.push(value),
        Some(one) => *one = Json::Array(vec![one.take(), value]),
    }
}

/// Parses a JSON object. The error gives the position, not the text.
fn parsed(text: &str, name: &str) -> Result<Map<String, Json>, Failure> {
    serde_json::from_str(text).map_err(|why| {
        Failure::local(format!(
            "{name} is not a JSON object, at line {} column {}",
            why.line(),
            why.column()
        ))
    })
}

/// Parses `key=value` pairs whose values are taken literally, such as options.
pub(crate) fn text_pairs(pairs: &[String], flag: &str) -> Result<Map<String, Json>, Failure> {
    let split = |pair: &String| {
        let (key, value) = pair.split_once('=').filter(|(key, _)| !key.is_empty())?;
        Some((key.to_owned(), Json::from(value)))
    };
    let invalid = || Failure::local(format!("{flag} takes key=value"));
    pairs.iter().map(|pair| split(pair).ok_or_else(invalid)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn built(args: &[&str], stdin: &'static str) -> Result<Map<String, Json>, String> {
        let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
        let read = || Ok(Zeroizing::new(stdin.as_bytes().to_vec()));
        let mut builder = Builder {
            purpose: Purpose::Data(Dialect::Holdfast),
            stdin: Some(&read),
            prompts: false,
        };
        builder.object(&args).map_err(|failure| failure.text)
    }

    #[test]
    fn object_accepts_vaults_argument_forms() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("f");
        std::fs::write(&file, r#"{"n": 1.10}"#).unwrap();
        let at = file.display().to_string();
        let pair = format!("k=@{at}");
        let object =
            built(&["a=b=c", &pair, &format!("@{at}"), "l=1", "l=2", "lit=\\@x", "s=-"], "in\n")
                .unwrap();
        assert_eq!(
            Json::Object(object).to_string(),
            r#"{"a":"b=c","k":"{\"n\": 1.10}","n":1.10,"l":["1","2"],"lit":"@x","s":"in"}"#
        );
        assert_eq!(built(&["-"], r#"{"x": {"y": null}}"#).unwrap()["x"]["y"], Json::Null);
    }

    #[test]
    fn stored_values_do_not_change_without_a_warning() {
        for (bytes, value, warning) in [
            (&b"a\r\nb\r"[..], "a\r\nb\r", ""),
            (b"\xef\xbb\xbfa\n", "\u{feff}a\n", "byte order mark"),
            (b"a\0b\0", "a\0b\0", "NUL"),
            (b"\xff\xfea\0\r\0\n\0", "a\r\n", "UTF-16"),
        ] {
            let (text, warned) = exact(bytes, "f").ok().unwrap();
            assert_eq!(text.as_str(), value);
            assert_eq!(warned.is_none(), warning.is_empty());
            assert!(warned.unwrap_or_default().contains(warning));
        }
        assert!(exact(b"caf\xe9", "f").err().unwrap().text.contains("base64"));
    }

    #[test]
    fn credentials_are_without_mark_and_line_break() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}id \r\n").unwrap();
        let args = [format!("role_id=@{}", file.path().display())];
        assert_eq!(credentials(&args).ok().unwrap()["role_id"], "id ");
    }

    #[test]
    fn only_single_lines_lose_their_line_break() {
        for (text, expected) in [("a\r\n", "a"), ("a\n\n", "a\n\n"), ("a\nb\n", "a\nb\n")] {
            assert_eq!(without_line_break(text), expected);
        }
    }

    #[test]
    fn errors_contain_no_value() {
        for args in [&["canary"][..], &["=canary"], &["-", "k=-"], &["-"]] {
            let text = built(args, "canary").unwrap_err();
            assert!(!text.contains("canary"), "{text}");
        }
    }

    #[test]
    fn secret_is_trimmed_and_not_empty() {
        assert_eq!(secret(Some(" share\n"), "").ok().unwrap().as_str(), "share");
        assert!(secret(Some("  "), "").is_err());
    }

    #[test]
    fn only_yes_confirms() {
        assert!(is_yes("y\n") && is_yes(" Yes\r\n"));
        assert!(!is_yes("\n") && !is_yes("no\n") && !is_yes(""));
    }

    #[test]
    fn password_keeps_its_spaces() {
        assert_eq!(password(Some(" a \r\n")).ok().unwrap().as_str(), " a ");
        assert!(password(Some("\n")).is_err());
    }
}
