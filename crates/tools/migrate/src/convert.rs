//! The order of a conversion, and the report of what it did not read.

use crate::item::Out;
use crate::source::{Source, Term};
use crate::sys::tables::{self, Places};
use crate::view::{Storage, View};
use crate::{Error, Options, Remark, Sink, identity, leases, sys, tokens};
use std::collections::BTreeMap;

/// Maximum number of directories that the report shows of a key that no conversion has read.
const SHOWN_COMPONENTS_MAX: usize = 2;

pub(crate) fn all(
    storage: &dyn Storage,
    terms: &[Term],
    options: &Options,
    sink: &mut dyn Sink,
) -> Result<Places, Error> {
    let root = View::new(storage, "");
    let tables = tables::load(&root, &options.plugins, sink)?;
    let source = Source { root, namespaces: &tables.namespaces, terms, options };
    for (namespace, settings) in source.namespaces.iter().zip(tables.settings) {
        let mounts = sys::before(namespace, settings, sink)?;
        let mut out = Out::new(sink, &namespace.path, "identity/");
        out.attempt_restriction("", |out| identity::convert(&source, namespace, out))?;
        for (mount, convert) in mounts {
            out.on(&mount.path).attempt("", |out| convert(mount, out))?;
            if mount.kind == "ssh" {
                crate::engines::ssh::passwords(namespace, mount, &mut out.on(&mount.path))?;
            }
        }
    }
    for namespace in source.namespaces {
        let mut out = Out::new(sink, &namespace.path, "auth/token/");
        out.attempt("", |out| tokens::convert(&source, namespace, out))?;
    }
    for namespace in source.namespaces {
        let mut out = Out::new(sink, &namespace.path, "sys/");
        out.attempt("", |out| leases::convert(&source, namespace, out))?;
    }
    sys::after(&source, &mut Out::new(sink, "", "sys/"))?;
    Ok(tables.places)
}

pub(crate) fn report_unread<'a>(
    keys: impl Iterator<Item = &'a str>,
    places: &Places,
    sink: &mut dyn Sink,
) {
    let mut counts = BTreeMap::<String, u64>::new();
    for key in keys {
        *counts.entry(directory(key, places)).or_default() += 1;
    }
    for (what, count) in counts {
        let records = if count == 1 { "1 record".to_owned() } else { format!("{count} records") };
        let why =
            format!("Holdfast has no equivalent of {records} in this part of Vault's storage");
        sink.omit(Remark { what, why });
    }
}

/// What the report shows of a key. The name of a record may be a credential or its hash, so only words that Vault chose
/// appear: its directories, and the names of its settings.
fn directory(key: &str, places: &Places) -> String {
    let mut ends = key.rmatch_indices('/').map(|(at, _)| at + 1);
    let place = ends.find_map(|end| Some((places.get(&key[..end])?.as_str(), &key[end..])));
    let (path, rest) = place.unwrap_or(("", key));
    let is_word = |component: &&str| {
        component.len() <= 32
            && component.bytes().all(|byte| byte.is_ascii_lowercase() || b"-_".contains(&byte))
    };
    let (parent, name) = rest.rsplit_once('/').unwrap_or(("", rest));
    if matches!(parent, "" | "core" | "config") && is_word(&name) {
        return format!("{path}{rest}");
    }
    let words = parent.split_terminator('/').take(SHOWN_COMPONENTS_MAX).take_while(is_word);
    let shown = words.fold(path.to_owned(), |shown, word| shown + word + "/");
    shown + "*"
}
