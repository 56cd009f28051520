//! The functions of Consul Template, except those that read from Consul.
//!
//! As there, the value of a pipe is the last argument. Errors never contain a value.

use super::value::{bytes, from_json, text, to_json};
use super::{formats, layout, pki, yaml};
use crate::file::{self, Written};
use crate::sources::{Query, Sources};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use gotmpl::{FuncMap, TemplateError, Value};
use hmac::{Hmac, KeyInit as _, Mac as _};
use regex::Regex;
use serde_json::Value as Json;
use sha2::{Digest as _, Sha256};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use time::OffsetDateTime;
use tokio::runtime::Handle;

type Done = Result<Value, TemplateError>;

/// Maximum size in bytes of a file that an agent template reads.
const FILE_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Maximum number of iterations of `loop` in an agent template.
const LOOP_MAX: i64 = 1_000_000;

/// Functions of Consul Template that need a Consul server.
const CONSUL: [&str; 16] = [
    "byKey",
    "byMeta",
    "byTag",
    "caLeaf",
    "caRoots",
    "connect",
    "datacenters",
    "key",
    "keyExists",
    "keyOrDefault",
    "ls",
    "node",
    "nodes",
    "service",
    "services",
    "tree",
];

/// What functions read from.
pub(super) struct Reader {
    pub(super) sources: Arc<Sources>,
    pub(super) runtime: Handle,
    pub(super) sandbox: Option<PathBuf>,
    pub(super) destination: Option<PathBuf>,
}

/// All functions.
pub(super) fn all(reader: &Arc<Reader>) -> FuncMap {
    let mut all = FuncMap::new();
    for (name, count, function) in PLAIN {
        let checked = move |args: &[Value]| {
            if args.len() == count {
                return function(args);
            }
            Err(failed(format!(
                "{name} needs {count} arguments, not {}",
                args.len()
            )))
        };
        all.insert(name.to_owned(), Arc::new(checked));
    }
    for (name, function) in READING {
        let reader = Arc::clone(reader);
        all.insert(
            name.to_owned(),
            Arc::new(move |args: &[Value]| function(&reader, args)),
        );
    }
    for name in CONSUL {
        let refuse = move |_: &[Value]| -> Done {
            Err(failed(format!(
                "{name} reads from Consul, which is not supported"
            )))
        };
        all.insert(name.to_owned(), Arc::new(refuse));
    }
    all
}

type Plain = fn(&[Value]) -> Done;
type Reading = fn(&Reader, &[Value]) -> Done;

const READING: [(&str, Reading); 10] = [
    ("secret", secret),
    ("secrets", secrets),
    ("pkiCert", certificate),
    ("file", read_file),
    ("writeToFile", write_file),
    ("env", |_, args| variable(args, None)),
    ("mustEnv", |_, args| match variable(args, None)? {
        Value::String(found) if found.is_empty() => {
            Err(failed("a variable for mustEnv is not set"))
        }
        found => Ok(found),
    }),
    ("envOrDefault", |_, args| variable(args, args.get(1))),
    ("timestamp", |_, args| timestamp(args)),
    ("loop", |_, args| numbers(args)),
];

const PLAIN: [(&str, usize, Plain); 44] = [
    ("base64Decode", 1, |args| {
        decode(&string(args, 0)?, &STANDARD)
    }),
    ("base64Encode", 1, |args| {
        done(STANDARD.encode(bytes(&string(args, 0)?)))
    }),
    ("base64URLDecode", 1, |args| {
        decode(&string(args, 0)?, &URL_SAFE)
    }),
    ("base64URLEncode", 1, |args| {
        done(URL_SAFE.encode(bytes(&string(args, 0)?)))
    }),
    ("sha256Hex", 1, |args| {
        done(hex::encode(Sha256::digest(bytes(&string(args, 0)?))))
    }),
    ("hmacSHA256Hex", 2, |args| {
        let key = bytes(&string(args, 1)?);
        let mac =
            Hmac::<Sha256>::new_from_slice(&key).map_err(|_| failed("the key cannot be used"))?;
        done(hex::encode(
            mac.chain_update(bytes(&string(args, 0)?))
                .finalize()
                .into_bytes(),
        ))
    }),
    ("trimSpace", 1, |args| done(string(args, 0)?.trim())),
    ("trim", 2, |args| {
        let (set, text) = (string(args, 0)?, string(args, 1)?);
        done(text.trim_matches(|c: char| set.contains(c)))
    }),
    ("trimPrefix", 2, |args| {
        let (prefix, text) = (string(args, 0)?, string(args, 1)?);
        done(text.strip_prefix(&prefix).unwrap_or(&text))
    }),
    ("trimSuffix", 2, |args| {
        let (suffix, text) = (string(args, 0)?, string(args, 1)?);
        done(text.strip_suffix(&suffix).unwrap_or(&text))
    }),
    ("toLower", 1, |args| done(string(args, 0)?.to_lowercase())),
    ("toUpper", 1, |args| done(string(args, 0)?.to_uppercase())),
    ("toTitle", 1, |args| done(title(&string(args, 0)?))),
    ("indent", 2, |args| {
        indent(integer(args, 0)?, &string(args, 1)?)
    }),
    ("replaceAll", 3, |args| {
        done(string(args, 2)?.replace(&string(args, 0)?, &string(args, 1)?))
    }),
    ("regexMatch", 2, |args| {
        Ok(Value::Bool(regex(args)?.is_match(&string(args, 1)?)))
    }),
    ("regexReplaceAll", 3, |args| {
        let replaced = string(args, 2)?;
        done(regex(args)?.replace_all(&replaced, string(args, 1)?.as_str()))
    }),
    ("split", 2, |args| {
        let (separator, text) = (string(args, 0)?, string(args, 1)?);
        let parts = text.trim().split(separator.as_str());
        let parts: Vec<Value> = parts.map(Value::from).collect();
        Ok(Value::from(if text.trim().is_empty() {
            Vec::new()
        } else {
            parts
        }))
    }),
    ("join", 2, |args| {
        let items = list(args, 1)?;
        let items: Vec<String> = items.iter().map(ToString::to_string).collect();
        done(items.join(&string(args, 0)?))
    }),
    ("in", 2, |args| {
        Ok(Value::Bool(contains(&args[0], &args[1])))
    }),
    ("contains", 2, |args| {
        Ok(Value::Bool(contains(&args[1], &args[0])))
    }),
    ("containsAll", 2, |args| {
        let found = list(args, 0)?
            .iter()
            .all(|wanted| contains(&args[1], wanted));
        Ok(Value::Bool(found))
    }),
    ("containsAny", 2, |args| {
        let found = list(args, 0)?
            .iter()
            .any(|wanted| contains(&args[1], wanted));
        Ok(Value::Bool(found))
    }),
    ("containsNone", 2, |args| {
        let found = list(args, 0)?
            .iter()
            .any(|wanted| contains(&args[1], wanted));
        Ok(Value::Bool(!found))
    }),
    ("containsNotAll", 2, |args| {
        let found = list(args, 0)?
            .iter()
            .all(|wanted| contains(&args[1], wanted));
        Ok(Value::Bool(!found))
    }),
    ("parseBool", 1, |args| match string(args, 0)?.as_str() {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(Value::Bool(true)),
        "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(Value::Bool(false)),
        _ => Err(failed("parseBool: not a boolean")),
    }),
    ("parseFloat", 1, |args| {
        parsed(args, "parseFloat").map(Value::Float)
    }),
    ("parseInt", 1, |args| {
        parsed(args, "parseInt").map(Value::Int)
    }),
    ("parseUint", 1, |args| {
        parsed(args, "parseUint").map(Value::Uint)
    }),
    ("parseJSON", 1, |args| {
        let text = string(args, 0)?;
        let text = if text.is_empty() { "{}" } else { &text };
        let json: Json =
            serde_json::from_str(text).map_err(|_| failed("parseJSON: the text is not JSON"))?;
        Ok(from_json(&json))
    }),
    ("parseYAML", 1, |args| {
        let text = string(args, 0)?;
        let text = if text.is_empty() { "{}" } else { &text };
        let json: Json =
            serde_saphyr::from_str(text).map_err(|_| failed("parseYAML: the text is not YAML"))?;
        Ok(from_json(&json))
    }),
    ("toJSON", 1, |args| {
        done(formats::json(&to_json(&args[0]), false, true))
    }),
    ("toJSONPretty", 1, |args| {
        done(formats::json(&to_json(&args[0]), true, true))
    }),
    ("toUnescapedJSON", 1, |args| {
        done(formats::json(&to_json(&args[0]), false, false))
    }),
    ("toUnescapedJSONPretty", 1, |args| {
        done(formats::json(&to_json(&args[0]), true, false))
    }),
    ("toYAML", 1, |args| done(yaml::write(&to_json(&args[0])))),
    ("toTOML", 1, |args| {
        let text = formats::toml(&to_json(&args[0]));
        done(text.ok_or_else(|| failed("toTOML: the value is not a map"))?)
    }),
    ("add", 2, |args| {
        calculate(args, i64::checked_add, |a, b| a + b)
    }),
    ("subtract", 2, |args| {
        calculate(args, i64::checked_sub, |a, b| a - b)
    }),
    ("multiply", 2, |args| {
        calculate(args, i64::checked_mul, |a, b| a * b)
    }),
    ("divide", 2, |args| {
        calculate(args, i64::checked_div, |a, b| a / b)
    }),
    ("modulo", 2, |args| {
        calculate(args, i64::checked_rem, |a, b| a % b)
    }),
    ("minimum", 2, |args| {
        calculate(args, |a, b| Some(a.min(b)), f64::min)
    }),
    ("maximum", 2, |args| {
        calculate(args, |a, b| Some(a.max(b)), f64::max)
    }),
];

fn failed(text: impl Into<String>) -> TemplateError {
    TemplateError::Exec(text.into())
}

fn done(text: impl Into<String>) -> Done {
    Ok(Value::from(text.into()))
}

fn string(args: &[Value], at: usize) -> Result<String, TemplateError> {
    match args.get(at) {
        Some(Value::String(text)) => Ok(text.to_string()),
        Some(number @ (Value::Int(_) | Value::Uint(_) | Value::Float(_))) => Ok(number.to_string()),
        other => {
            let kind = other.map_or("missing", Value::type_name);
            Err(failed(format!(
                "argument {} is {kind}, not a string",
                at + 1
            )))
        }
    }
}

fn integer(args: &[Value], at: usize) -> Result<i64, TemplateError> {
    let number = match args.get(at) {
        Some(Value::String(text)) => text.parse().ok(),
        other => other.and_then(Value::as_int),
    };
    number.ok_or_else(|| failed(format!("argument {} is not an integer", at + 1)))
}

fn list(args: &[Value], at: usize) -> Result<&[Value], TemplateError> {
    match args.get(at) {
        Some(Value::List(items)) => Ok(items),
        _ => Err(failed(format!("argument {} is not a list", at + 1))),
    }
}

fn parsed<T: std::str::FromStr + Default>(args: &[Value], name: &str) -> Result<T, TemplateError> {
    let text = string(args, 0)?;
    if text.is_empty() {
        return Ok(T::default());
    }
    text.parse()
        .map_err(|_| failed(format!("{name}: not a number of this type")))
}

fn regex(args: &[Value]) -> Result<Regex, TemplateError> {
    Regex::new(&string(args, 0)?).map_err(|_| failed("the regular expression is not valid"))
}

fn contains(all: &Value, wanted: &Value) -> bool {
    match (all, wanted) {
        (Value::List(items), _) => items.iter().any(|item| item == wanted),
        (Value::String(text), Value::String(part)) => text.contains(&**part),
        _ => false,
    }
}

/// The value of the pipe is the first operand.
fn calculate(
    args: &[Value],
    whole: fn(i64, i64) -> Option<i64>,
    other: fn(f64, f64) -> f64,
) -> Done {
    let (Some(b), Some(a)) = (args.first(), args.get(1)) else {
        return Err(failed("two numbers are needed"));
    };
    if let (Some(a), Some(b)) = (a.as_int(), b.as_int()) {
        let result = whole(a, b).ok_or_else(|| failed("the result is not a number"))?;
        return Ok(Value::Int(result));
    }
    let number = |value: &Value| {
        value
            .as_float()
            .or_else(|| value.as_int().map(|whole| whole as f64))
    };
    match (number(a), number(b)) {
        (Some(a), Some(b)) => Ok(Value::Float(other(a, b))),
        _ => Err(failed("two numbers are needed")),
    }
}

fn title(text: &str) -> String {
    let mut before = ' ';
    let letter = |c: char| {
        let begins = !before.is_alphanumeric() && before != '\'' && before != '_';
        before = c;
        if begins {
            c.to_uppercase().to_string()
        } else {
            c.to_string()
        }
    };
    text.chars().map(letter).collect()
}

fn indent(spaces: i64, text: &str) -> Done {
    let spaces = usize::try_from(spaces)
        .ok()
        .filter(|spaces| *spaces <= 1000);
    let spaces = spaces.ok_or_else(|| failed("indent needs a number from 0 to 1000"))?;
    let lines = text.split_inclusive('\n').map(|line| {
        let spaces = if line == "\n" { 0 } else { spaces };
        format!("{:spaces$}{line}", "")
    });
    done(lines.collect::<String>())
}

fn decode(encoded: &str, engine: &impl base64::Engine) -> Done {
    let decoded = engine.decode(encoded);
    done(text(
        &decoded.map_err(|_| failed("the text is not base64"))?,
    ))
}

fn numbers(args: &[Value]) -> Done {
    let (from, to) = match args {
        [_] => (0, integer(args, 0)?),
        [_, _] => (integer(args, 0)?, integer(args, 1)?),
        _ => return Err(failed("loop needs 1 or 2 arguments")),
    };
    if to.saturating_sub(from) > LOOP_MAX {
        return Err(failed("loop is too long"));
    }
    Ok(Value::from((from..to).map(Value::Int).collect::<Vec<_>>()))
}

fn timestamp(args: &[Value]) -> Done {
    let now = OffsetDateTime::now_utc();
    if args.is_empty() {
        return done(layout::format(now, "2006-01-02T15:04:05Z07:00"));
    }
    match string(args, 0)?.as_str() {
        "unix" => done(now.unix_timestamp().to_string()),
        other => done(layout::format(now, other)),
    }
}

fn variable(args: &[Value], default: Option<&Value>) -> Done {
    let found = std::env::var(string(args, 0)?).unwrap_or_default();
    match default {
        Some(default) if found.is_empty() => Ok(default.clone()),
        _ => done(found),
    }
}

/// `key=value` arguments behind the path.
fn fields(args: &[Value]) -> Result<Vec<(String, String)>, TemplateError> {
    let mut fields = Vec::new();
    for at in 1..args.len() {
        let pair = string(args, at)?;
        if pair.is_empty() {
            continue;
        }
        let pair = pair.split_once('=');
        let (key, value) =
            pair.ok_or_else(|| failed(format!("argument {} is not key=value", at + 1)))?;
        fields.push((key.trim().to_owned(), value.trim().to_owned()));
    }
    Ok(fields)
}

impl Reader {
    fn get(&self, query: &Query) -> Result<Arc<Json>, TemplateError> {
        let body = self.runtime.block_on(self.sources.get(query));
        body.map_err(|error| failed(crate::error::chain(&error)))
    }
}

fn secret(reader: &Reader, args: &[Value]) -> Done {
    let path = string(args, 0)?;
    let query = match fields(args)? {
        fields if args.len() > 1 => Query::Write(path, fields),
        _ => Query::Read(path),
    };
    let body = reader.get(&query)?;
    let names = [
        ("RequestID", "request_id"),
        ("LeaseID", "lease_id"),
        ("LeaseDuration", "lease_duration"),
        ("Renewable", "renewable"),
        ("Data", "data"),
        ("Warnings", "warnings"),
        ("Auth", "auth"),
        ("WrapInfo", "wrap_info"),
    ];
    let members = names.map(|(name, key)| (name.to_owned(), from_json(&body[key])));
    Ok(Value::from_entries(members))
}

fn secrets(reader: &Reader, args: &[Value]) -> Done {
    let body = reader.get(&Query::List(string(args, 0)?))?;
    Ok(from_json(&body["data"]["keys"]))
}

fn certificate(reader: &Reader, args: &[Value]) -> Done {
    let fields = fields(args)?;
    let name = fields.iter().find(|(key, _)| key == "common_name");
    let name = name.map(|(_, name)| name.clone());
    let query = Query::Write(string(args, 0)?, fields);
    let written = reader
        .destination
        .as_deref()
        .and_then(|file| pki::written(file, name.as_deref()));
    if let Some(written) = written {
        reader
            .runtime
            .block_on(reader.sources.offer(&query, written));
    }
    let body = reader.get(&query)?;
    let data = &body["data"];
    let parts = || {
        [
            ("Cert", "certificate"),
            ("Key", "private_key"),
            ("CA", "issuing_ca"),
            ("CAChain", "ca_chain"),
        ]
        .map(|(name, key)| (name.to_owned(), from_json(&data[key])))
    };
    // Older templates write `.Data.Cert`.
    let [one, two, three, four] = parts();
    let inner = ("Data".to_owned(), Value::from_entries(parts()));
    Ok(Value::from_entries([one, two, three, four, inner]))
}

fn read_file(reader: &Reader, args: &[Value]) -> Done {
    let path = string(args, 0)?;
    let cannot = |error: std::io::Error| failed(format!("cannot read {path}: {error}"));
    let real = Path::new(&path).canonicalize().map_err(cannot)?;
    if let Some(sandbox) = &reader.sandbox {
        let sandbox = sandbox.canonicalize().map_err(cannot)?;
        if !real.starts_with(sandbox) {
            return Err(failed(format!("{path} is outside of sandbox_path")));
        }
    }
    let mut content = Vec::new();
    let file = std::fs::File::open(real).map_err(cannot)?;
    file.take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut content)
        .map_err(cannot)?;
    if content.len() as u64 > FILE_BYTES_MAX {
        return Err(failed(format!("{path} is larger than 32 MiB")));
    }
    done(text(&content))
}

/// `writeToFile PATH USER GROUP MODE [FLAGS] CONTENT`.
fn write_file(_: &Reader, args: &[Value]) -> Done {
    let (flags, at) = match args.len() {
        5 => (String::new(), 4),
        6 => (string(args, 4)?, 5),
        _ => {
            return Err(failed(
                "writeToFile needs a path, user, group, mode and content",
            ));
        }
    };
    let path = string(args, 0)?;
    let mode = u32::from_str_radix(&string(args, 3)?, 8)
        .ok()
        .filter(|mode| *mode <= 0o7777);
    let mode = mode.ok_or_else(|| failed("the mode for writeToFile is not an octal number"))?;
    let mut content = bytes(&string(args, at)?);
    if flags.contains("newline") {
        content.push(b'\n');
    }
    if flags.contains("append") {
        let mut before = std::fs::read(&path).unwrap_or_default();
        before.append(&mut content);
        content = before;
    }
    let cannot = |error: std::io::Error| failed(format!("cannot write {path}: {error}"));
    let owner = file::Owner::parse(&string(args, 1)?, &string(args, 2)?).map_err(failed)?;
    let written = Written {
        path: Path::new(&path),
        mode: Some(mode),
        owner,
        creates_directories: true,
        keeps_backup: false,
    };
    written.replace(&content).map_err(cannot)?;
    done("")
}
