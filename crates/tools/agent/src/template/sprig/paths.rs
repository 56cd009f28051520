//! Sprig's functions for paths and URLs.

use crate::sources::clean_path;
use crate::template::library::{Pure, done};
use holdfast_template::{Call, Map, MapKind, Outcome};
use percent_encoding::percent_decode_str;

pub(super) const ALL: &[Pure] = &[
    ("base osBase", "s", |c| match c.text(0)? {
        "" => done("."),
        path => done(path.split('/').rfind(|part| !part.is_empty()).unwrap_or("/")),
    }),
    ("dir osDir", "s", |c| {
        let path = c.text(0)?;
        done(clean_path(&path[..path.rfind('/').map_or(0, |at| at + 1)]))
    }),
    ("clean osClean", "s", |c| done(clean_path(c.text(0)?))),
    ("ext osExt", "s", |c| {
        let name = c.text(0)?.rsplit('/').next().unwrap_or_default();
        done(name.rfind('.').map_or("", |at| &name[at..]))
    }),
    ("isAbs osIsAbs", "s", |c| done(c.bytes(0).starts_with(b"/"))),
    ("urlParse", "s", parse_url),
];

/// Supports the URLs whose parts Go does not normalize.
fn parse_url(call: &Call<'_>) -> Outcome {
    const UNSUPPORTED: &str = "only URLs of the form SCHEME://[USER[:PASSWORD]@]HOST[:PORT][/PATH] \
                               without special characters before the path are supported";
    let text = call.text(0)?;
    let (text, fragment) = text.split_once('#').unwrap_or((text, ""));
    let (text, query) = text.split_once('?').unwrap_or((text, ""));
    let (scheme, rest) = text.split_once("://").ok_or(UNSUPPORTED)?;
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (name, port) = host.split_once(':').unwrap_or((host, ""));
    let is_of = |text: &str, also: &str| {
        text.chars().all(|char| char.is_ascii_alphanumeric() || also.contains(char))
    };
    let is_supported = scheme.starts_with(|first: char| first.is_ascii_alphabetic())
        && is_of(scheme, "+-.")
        && is_of(&user.replacen(':', "", 1), "-_.~$&+,;=")
        && is_of(name, "-_.")
        && port.bytes().all(|byte| byte.is_ascii_digit());
    if !is_supported {
        return Err(UNSUPPORTED.into());
    }
    let parts = [
        ("scheme", scheme.to_ascii_lowercase().into()),
        ("userinfo", user.into()),
        ("host", host.into()),
        ("hostname", name.into()),
        ("path", unescaped(path)?.into()),
        ("query", query.into()),
        ("opaque", "".into()),
        ("fragment", unescaped(fragment)?.into()),
    ];
    done(Map::new(MapKind::Any, parts.map(|(key, part)| (key.as_bytes().into(), part))))
}

/// Decodes `%20` and the like.
pub(in crate::template) fn unescaped(text: &str) -> Result<String, &'static str> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let decoded = percent_decode_str(text)
        .decode_utf8()
        .ok()
        .filter(|_| text.split('%').skip(1).all(is_escape));
    Ok(decoded.ok_or("a % does not start a valid escape sequence")?.into_owned())
}
