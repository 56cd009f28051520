//! Consul Template's functions for maps, and its scratch space.

use super::host::Host;
use super::library::{Hosted, Pure, done};
use holdfast_template::{Call, ListKind, Map, MapKind, Outcome, Value};

pub(super) const ALL: &[Pure] = &[
    ("explodeMap", "m", explode),
    ("mergeMap", "mm", |c| merge_all(c, false)),
    ("mergeMapWithOverride", "mm", |c| merge_all(c, true)),
];

pub(super) const SCRATCH: &[Hosted] = &[
    ("scratch", "", |_, _| Ok(Value::Opaque("Scratch"))),
    ("Scratch.Key", "as", |h, c| done(h.scratch.get(c.bytes(1)).is_some())),
    ("Scratch.Get", "as", |h, c| Ok(h.scratch.get(c.bytes(1)).unwrap_or(Value::Nil))),
    ("Scratch.Set", "asa", |h, c| set(&h.scratch, c, 1, true)),
    ("Scratch.SetX", "asa", |h, c| set(&h.scratch, c, 1, false)),
    ("Scratch.MapSet", "assa", |h, c| set(&inner(&h.scratch, c.bytes(1))?, c, 2, true)),
    ("Scratch.MapSetX", "assa", |h, c| set(&inner(&h.scratch, c.bytes(1))?, c, 2, false)),
    ("Scratch.MapValues", "as", map_values),
];

fn set(map: &Map, call: &Call<'_>, at: usize, replaces: bool) -> Outcome {
    if replaces || map.get(call.bytes(at)).is_none() {
        map.set(call.bytes(at), call.value(at + 1));
    }
    done("")
}

fn map_values(host: &Host, call: &Call<'_>) -> Outcome {
    Ok(match host.scratch.get(call.bytes(1)) {
        Some(Value::Map(map)) if map.kind == MapKind::Any => values(&map),
        _ => Value::list::<Value>(ListKind::Any, []).nil_if_empty(),
    })
}

pub(super) fn values(map: &Map) -> Value {
    Value::list(ListKind::Any, map.members.borrow().values().cloned())
}

/// The map in a member, which is created if it is absent.
fn inner(map: &Map, key: &[u8]) -> Result<Map, &'static str> {
    match map.get(key) {
        Some(Value::Map(inner)) if inner.kind == MapKind::Any => Ok(inner),
        Some(_) => Err("a key already has a value that is not a map"),
        None => {
            let inner = Map::new(MapKind::Any, []);
            map.set(key, inner.clone().into());
            Ok(inner)
        }
    }
}

/// Turns keys such as `a/b` into nested maps.
fn explode(call: &Call<'_>) -> Outcome {
    let root = Map::new(MapKind::Any, []);
    for (key, value) in call.map(0).entries() {
        let mut parts = key.split(|byte| *byte == b'/');
        let last = parts.next_back().unwrap_or_default();
        let map = parts.try_fold(root.clone(), |map, part| inner(&map, part))?;
        if !last.is_empty() {
            map.set(last, value);
        }
    }
    done(root)
}

/// Merges the other arguments into the first one, which is changed.
pub(super) fn merge_all(call: &Call<'_>, overwrites: bool) -> Outcome {
    let mut into = call.map(0);
    for at in 1..call.rest(0).len() {
        call.value(at).check_depth()?;
        into.is_nil &= call.map(at).is_nil;
        merge(&into, &call.map(at), overwrites)?;
    }
    done(into)
}

/// An empty value counts as absent.
fn merge(into: &Map, from: &Map, overwrites: bool) -> Result<(), &'static str> {
    for (key, new) in from.entries() {
        let old = into.get(&key).filter(Value::is_true);
        let takes_new = match (&old, &new) {
            (_, Value::Nil) => overwrites,
            (None, _) => true,
            (Some(Value::Map(old)), Value::Map(new)) if old.kind == new.kind => {
                merge(old, new, overwrites)?;
                false
            }
            (Some(Value::List(old)), Value::List(new)) if old.kind == new.kind => overwrites,
            (Some(Value::List(_) | Value::Map(_)), _) | (_, Value::List(_) | Value::Map(_)) => {
                return Err("a key has values of different types, of which one is a list or map");
            }
            _ => overwrites,
        };
        if takes_new {
            into.set(&key, new);
        }
    }
    Ok(())
}
