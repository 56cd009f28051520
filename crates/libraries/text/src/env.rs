//! Files with NAME=VALUE lines. Errors and warnings never contain a value.
//!
//! The format has no standard. The references are `dotenv` of Node.js, `python-dotenv` and `sh`.
//! Where one of them reads a value differently, there is a warning. Where no reading is the usual
//! one, the line is refused. Variables in values are not replaced.

use serde_json::{Map, Value as Json};

const BLANKS: [char; 2] = [' ', '\t'];

const HASH: &str = "has a # without quotes, which is kept; dotenv of Node.js ends the value there";
const BACKSLASH: &str = "has a backslash, which programs read differently; check the stored value";
const VARIABLE: &str = "refers to a variable or command with $, which is not replaced";

/// The variables of a file. No `Debug`: it contains values.
#[derive(Default)]
pub struct EnvFile {
    /// The values by name, as the data of a secret.
    pub values: Map<String, Json>,
    /// The lines that another program may read differently.
    pub warnings: Vec<String>,
}

/// A value, the text after its last line, and why another program may read it differently.
struct Read<'a> {
    value: String,
    rest: &'a str,
    doubts: Vec<&'static str>,
}

/// Parses a text whose lines end with LF.
///
/// # Errors
/// When a line has no usual reading, or there is no variable.
pub fn parse_env(text: &str) -> Result<EnvFile, String> {
    let mut found = EnvFile::default();
    let (mut rest, mut number) = (text, 1);
    while !rest.is_empty() {
        let after = found.add(rest, number).map_err(|what| format!("line {number}: {what}"))?;
        number += rest[..rest.len() - after.len()].matches('\n').count();
        rest = after;
    }
    if found.values.is_empty() {
        return Err("there is no NAME=VALUE line".to_owned());
    }
    Ok(found)
}

/// The text of a file from which [`parse_env`] reads these values, and where another program may read it differently.
///
/// # Errors
/// When a key or a value has no such form.
pub fn format_env(values: &Map<String, Json>) -> Result<(String, Vec<String>), String> {
    let (mut file, mut warnings) = (String::new(), Vec::new());
    for (name, value) in values {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let line = format!("{name}={}\n", quoted(&text));
        let is_same = |read: &EnvFile| {
            read.values.len() == 1 && read.values.get(name).is_some_and(|it| *it == *text)
        };
        let Some(read) = parse_env(&line).ok().filter(|read| is_same(read) && !text.contains('\0'))
        else {
            return Err(format!(
                "the key {name:?} or its value cannot be in a dotenv file; use JSON"
            ));
        };
        if !value.is_string() {
            warnings.push(format!("{name} is not a string, and becomes one"));
        }
        if !read.warnings.is_empty() || text.contains('\r') {
            warnings.push(format!("{name} has characters that some programs read differently"));
        }
        file += &line;
    }
    Ok((file, warnings))
}

/// A value in the form that most programs read in the same way.
fn quoted(text: &str) -> String {
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "_-.,:/@+=%".contains(c)) {
        return text.to_owned();
    }
    if !text.contains(['\'', '\r']) {
        return format!("'{text}'");
    }
    let mut escaped = text.to_owned();
    for special in ["\\", "\"", "$", "`"] {
        escaped = escaped.replace(special, &format!("\\{special}"));
    }
    format!("\"{}\"", escaped.replace('\r', "\\r"))
}

impl EnvFile {
    /// Reads the comment or variable at the start of a text, and returns what follows it.
    fn add<'a>(&mut self, text: &'a str, number: usize) -> Result<&'a str, &'static str> {
        let (line, after) = first_line(text);
        if line.trim().is_empty() || line.trim_start().starts_with('#') {
            return Ok(after);
        }
        let expected = "expected NAME=VALUE; a multi-line value needs quotes";
        let (before, _) = line.split_once('=').ok_or(expected)?;
        let name = match before.trim().split_once(BLANKS) {
            Some(("export", name)) => name.trim(),
            _ => before.trim(),
        };
        let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
        if name.is_empty() || !name.chars().all(is_name) {
            return Err(expected);
        }
        let start = &text[before.len() + 1..];
        let mut read = match start.trim_start_matches(BLANKS).split_at_checked(1) {
            Some(("'", inside)) => single_quoted(inside)?,
            Some(("\"", inside)) => double_quoted(inside)?,
            Some(("`", _)) => {
                return Err(
                    "backticks are quotes for Node.js and a command for a shell: use ' or \" instead",
                );
            }
            _ => unquoted(start),
        };
        if self.values.insert(name.to_owned(), read.value.into()).is_some() {
            read.doubts.push("is set again; the last value is used");
        }
        read.doubts.sort_unstable();
        read.doubts.dedup();
        let warnings = read.doubts.iter();
        self.warnings.extend(warnings.map(|doubt| format!("line {number}: {name} {doubt}")));
        Ok(read.rest)
    }
}

fn first_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Whether this text after a `$` is the usual form of a variable or a command.
fn is_expanded(after: &str) -> bool {
    after.starts_with(|c: char| c.is_ascii_uppercase() || matches!(c, '{' | '('))
}

/// `text` begins directly after the `=`. A `#` begins a comment only after white space.
fn unquoted(text: &str) -> Read<'_> {
    let (line, rest) = first_line(text);
    let mut hashes = line.match_indices('#').map(|(at, _)| &line[..at]);
    let value = hashes.find(|before| before.ends_with(char::is_whitespace)).unwrap_or(line).trim();
    let doubts = [
        value.contains('#').then_some(HASH),
        value.ends_with('\\').then_some(BACKSLASH),
        value.split('$').skip(1).any(is_expanded).then_some(VARIABLE),
    ];
    Read { value: value.to_owned(), rest, doubts: doubts.into_iter().flatten().collect() }
}

const NOT_CLOSED: &str = "the quotation mark is not closed";

fn single_quoted(text: &str) -> Result<Read<'_>, &'static str> {
    let (value, after) = text.split_once('\'').ok_or(NOT_CLOSED)?;
    Ok(Read {
        value: value.to_owned(),
        rest: after_quote(after)?,
        doubts: Vec::from_iter(value.contains("\\\\").then_some(BACKSLASH)),
    })
}

fn double_quoted(text: &str) -> Result<Read<'_>, &'static str> {
    let (mut value, mut doubts) = (String::new(), Vec::new());
    let mut chars = text.chars();
    loop {
        match chars.next().ok_or(NOT_CLOSED)? {
            '"' => break,
            '\\' => match chars.next().ok_or(NOT_CLOSED)? {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                't' => {
                    return Err(
                        "\\t is a tab for some programs and two characters for others: type a tab, or use single quotes",
                    );
                }
                escaped @ ('"' | '\\' | '$' | '`') => {
                    value.push(escaped);
                    doubts.push(BACKSLASH);
                }
                other => {
                    value.extend(['\\', other]);
                    doubts.extend("abfv'\n".contains(other).then_some(BACKSLASH));
                }
            },
            c => {
                value.push(c);
                doubts.extend((c == '$' && is_expanded(chars.as_str())).then_some(VARIABLE));
            }
        }
    }
    Ok(Read { value, rest: after_quote(chars.as_str())?, doubts })
}

/// Skips the rest of the line, which can only be a comment.
fn after_quote(text: &str) -> Result<&str, &'static str> {
    let (line, rest) = first_line(text);
    if line.trim().is_empty() || line.trim_start().starts_with('#') {
        Ok(rest)
    } else {
        Err("there is something after the closing quotation mark")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_dotenv_libraries_read_them() {
        for (line, value) in [
            ("A=   # ask the team", ""),
            ("A=\t#", ""),
            ("export\tA = b=c\t# comment", "b=c"),
            ("A=é b", "é b"),
            ("A=\"x # y\\n\" # \"z\"", "x # y\n"),
            ("A='a\n\nB=${b}\\n'#c", "a\n\nB=${b}\\n"),
            ("A={\"a\":`b`}", "{\"a\":`b`}"),
            ("A=01067", "01067"),
        ] {
            let found = parse_env(&format!("# a=b\n\n{line}\nZ=1")).unwrap();
            assert_eq!(found.values["A"], value, "{line}");
            assert_eq!((found.values.len(), found.warnings.len()), (2, 0), "{line}");
        }
    }

    #[test]
    fn values_that_one_program_reads_differently_cause_a_warning() {
        for (line, value) in [
            ("A=canary#q #c", "canary#q"),
            ("A=#canary", "#canary"),
            ("A=${B}canary", "${B}canary"),
            ("A=\"$B canary\"", "$B canary"),
            ("A=\"canary\\\"\\$B\"", "canary\"$B"),
            ("A='canary\\\\'", "canary\\\\"),
            ("A=canary\\", "canary\\"),
            ("Z=canary\nA=", ""),
        ] {
            let found = parse_env(&format!("Z='\n'\n{line}\n")).unwrap();
            assert_eq!(found.values["A"], value, "{line}");
            let [warning] = found.warnings.as_slice() else {
                panic!("{line}: {:?}", found.warnings)
            };
            assert!(warning.starts_with("line 3: ") && !warning.contains("canary"), "{warning}");
        }
    }

    #[test]
    fn formatted_values_are_read_back() {
        let parts = ["", "a", " ", "'", "\"", "\\", "\n", "\r", "\t", "#", "$B", "`", "é", "n"];
        for (first, second) in parts.iter().flat_map(|first| parts.map(|second| (first, second))) {
            let values =
                Map::from_iter([("A".to_owned(), format!("{first}{second}{first}").into())]);
            let (text, _) = format_env(&values).unwrap();
            assert!(!text.contains('\r') && parse_env(&text).unwrap().values == values, "{text:?}");
        }
        for (name, value) in
            [("a b", "canary"), ("A=1\nB", "canary"), ("#A", "canary"), ("A", "canary\0")]
        {
            let error = format_env(&Map::from_iter([(name.to_owned(), value.into())])).unwrap_err();
            assert!(!error.contains("canary"), "{error}");
        }
        let (text, warnings) = format_env(&Map::from_iter([("A".to_owned(), 1.into())])).unwrap();
        assert_eq!((text.as_str(), warnings.len()), ("A=1\n", 1));
    }

    #[test]
    fn ambiguous_lines_are_refused_with_their_number() {
        for line in [
            "canary",
            "A: canary",
            "a b=canary",
            "A=\"canary",
            "A='canary' canary",
            "A='it\\'s canary'",
            "A=`canary`",
            "A=\"C:\\temp\\canary\"",
        ] {
            let error = parse_env(&format!("Z=1\n{line}\n")).err().unwrap();
            assert!(error.starts_with("line 2: ") && !error.contains("canary"), "{error}");
        }
        assert!(parse_env("# nothing\n").is_err());
    }
}
