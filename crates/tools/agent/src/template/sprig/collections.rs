//! Sprig's functions for lists, dictionaries, defaults and types.

use crate::template::library::{Pure, count, done, printed};
use crate::template::{json, maps};
use holdfast_template::{Call, ListKind, Map, MapKind, Outcome, Value};

pub(super) const ALL: &[Pure] = &[
    ("default", "aa*", |c| Ok(c.value(usize::from(c.value(1).is_true())))),
    ("empty", "a", |c| done(!c.value(0).is_true())),
    ("coalesce", "a*", |c| Ok(or_nil(c.rest(0).iter().find(|one| one.is_true())))),
    ("all", "a*", |c| done(c.rest(0).iter().all(Value::is_true))),
    ("any", "a*", |c| done(c.rest(0).iter().any(Value::is_true))),
    ("ternary", "aab", |c| Ok(c.value(usize::from(!c.value(2).is_true())))),
    ("typeOf", "a", |c| done(c.value(0).type_name())),
    ("typeIs", "sa", |c| done(c.text(0)? == c.value(1).type_name())),
    ("typeIsLike", "sa", |c| {
        let (wanted, name) = (c.text(0)?, c.value(1).type_name());
        done(wanted == name || Some(wanted) == name.strip_prefix('*'))
    }),
    ("kindOf", "a", |c| done(kind(&c.value(0)))),
    ("kindIs", "sa", |c| done(c.text(0)? == kind(&c.value(1)))),
    ("deepEqual", "aa", |c| done(has(c.rest(1), &c.value(0))?)),
    ("deepCopy mustDeepCopy", "a", |c| {
        c.value(0).check_depth()?;
        Ok(copy(&c.value(0)))
    }),
    ("list tuple", "a*", |c| list(c.rest(0))),
    ("append push mustAppend mustPush", "aa", |c| list(c.list(0)?.iter().chain(c.rest(1)))),
    ("prepend mustPrepend", "aa", |c| list(c.rest(1).iter().chain(c.list(0)?))),
    ("first mustFirst", "a", |c| Ok(or_nil(c.list(0)?.first()))),
    ("last mustLast", "a", |c| Ok(or_nil(c.list(0)?.last()))),
    ("rest mustRest", "a", |c| others(c.list(0)?.split_first())),
    ("initial mustInitial", "a", |c| others(c.list(0)?.split_last())),
    ("reverse mustReverse", "a", |c| list(c.list(0)?.iter().rev())),
    ("compact mustCompact", "a", |c| list(c.list(0)?.iter().filter(|one| one.is_true()))),
    ("uniq mustUniq", "a", |c| without(c, true)),
    ("without mustWithout", "aa*", |c| without(c, false)),
    ("has mustHas", "aa", |c| done(!c.value(1).is_absent() && has(c.list(1)?, &c.value(0))?)),
    ("slice mustSlice", "aa*", slice),
    ("concat", "a*", |c| {
        let lists: Result<Vec<_>, _> = (0..c.rest(0).len()).map(|at| c.list(at)).collect();
        list(lists?.into_iter().flatten()).map(Value::nil_if_empty)
    }),
    ("chunk mustChunk", "ia", |c| match count(c, 0)? {
        0 => Err("the size is zero".into()),
        size => {
            let chunks: Result<Vec<_>, _> = c.list(1)?.chunks(size).map(list).collect();
            Ok(Value::list(ListKind::Lists, chunks?))
        }
    }),
    ("dict", "a*", dictionary),
    ("get", "ms", |c| Ok(c.map(0).get(c.bytes(1)).unwrap_or_else(|| "".into()))),
    ("set", "msa", |c| match c.map(0) {
        map if map.is_nil => Err("the map does not exist".into()),
        map => {
            map.set(c.bytes(1), c.value(2));
            done(map)
        }
    }),
    ("unset", "ms", |c| {
        c.map(0).members.borrow_mut().remove(c.bytes(1));
        Ok(c.value(0))
    }),
    ("hasKey", "ms", |c| done(c.map(0).get(c.bytes(1)).is_some())),
    ("pluck", "sm*", |c| {
        let found = (1..c.rest(0).len()).filter_map(|at| c.map(at).get(c.bytes(0)));
        Ok(Value::list(ListKind::Any, found))
    }),
    // Sprig returns keys and values in random order.
    ("keys", "m*", |c| {
        let entries = (0..c.rest(0).len()).flat_map(|at| c.map(at).entries());
        Ok(Value::list(ListKind::Texts, entries.map(|(key, _)| Value::Text(key))))
    }),
    ("values", "m", |c| Ok(maps::values(&c.map(0)))),
    ("pick", "ms*", |c| select(c, true)),
    ("omit", "ms*", |c| select(c, false)),
    ("merge mustMerge", "mm*", |c| maps::merge_all(c, false)),
    ("mergeOverwrite mustMergeOverwrite", "mm*", |c| maps::merge_all(c, true)),
    ("dig", "aaaa*", dig),
];

fn list<'a>(items: impl IntoIterator<Item = &'a Value>) -> Outcome {
    Ok(Value::list(ListKind::Any, items.into_iter().cloned()))
}

fn or_nil(value: Option<&Value>) -> Value {
    value.cloned().unwrap_or(Value::Nil)
}

fn others(split: Option<(&Value, &[Value])>) -> Outcome {
    match split {
        Some((_, others)) => list(others),
        None => list([]).map(Value::nil_if_empty),
    }
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Missing | Value::Nil => "invalid",
        Value::Number(_) => "string",
        Value::List(_) => "slice",
        Value::Map(_) => "map",
        Value::Channel(_) => "chan",
        Value::Struct(value) if !value.name.starts_with('*') => "struct",
        Value::Struct(_) | Value::NilPointer(_) | Value::Opaque(_) => "ptr",
        _ => value.type_name(),
    }
}

fn has(items: &[Value], wanted: &Value) -> Result<bool, &'static str> {
    wanted.check_depth()?;
    Ok(items.iter().any(|item| is_equal(item, wanted)))
}

/// Go's `reflect.DeepEqual`.
fn is_equal(one: &Value, other: &Value) -> bool {
    match (one, other) {
        _ if one.type_name() != other.type_name() => false,
        (Value::Bool(a), Value::Bool(b)) => a == b,
        (Value::Float(a), Value::Float(b)) => a == b,
        (Value::List(a), Value::List(b)) => {
            let mut pairs = a.items.iter().zip(b.items.iter());
            (a.is_nil, a.items.len()) == (b.is_nil, b.items.len())
                && pairs.all(|(a, b)| is_equal(a, b))
        }
        _ => match (json::members(one), json::members(other)) {
            (Some(a), Some(b)) => {
                let mut pairs = a.iter().zip(&b);
                a.len() == b.len() && pairs.all(|(a, b)| a.0 == b.0 && is_equal(&a.1, &b.1))
            }
            (None, None) => (one.integer(), one.bytes()) == (other.integer(), other.bytes()),
            _ => false,
        },
    }
}

fn copy(value: &Value) -> Value {
    match value {
        Value::List(list) if !list.is_nil => Value::list(list.kind, list.items.iter().map(copy)),
        Value::Map(map) if !map.is_nil => {
            let members = map.entries().into_iter();
            Map::new(map.kind, members.map(|(key, member)| (key, copy(&member)))).into()
        }
        _ => value.clone(),
    }
}

fn without(call: &Call<'_>, removes_duplicates: bool) -> Outcome {
    let mut kept = Vec::new();
    for item in call.list(0)? {
        if !has(if removes_duplicates { &kept } else { call.rest(1) }, item)? {
            kept.push(item.clone());
        }
    }
    list(&kept)
}

fn slice(call: &Call<'_>) -> Outcome {
    let Value::List(all) = call.value(0) else {
        return Err("an argument is not a list".into());
    };
    if all.items.is_empty() {
        return Ok(Value::Nil);
    }
    let bound = |at: usize, default: usize| match call.rest(at).first() {
        Some(given) => usize::try_from(given.integer()?).ok(),
        None => Some(default),
    };
    let bounds = bound(1, 0).zip(bound(2, all.items.len()));
    let items = bounds
        .and_then(|(start, end)| all.items.get(start..end))
        .ok_or("a position is not an integer, or out of range")?;
    Ok(Value::list(all.kind, items.iter().cloned()))
}

fn dictionary(call: &Call<'_>) -> Outcome {
    let map = Map::new(MapKind::Any, []);
    for pair in call.rest(0).chunks(2) {
        let value = pair.get(1).cloned().unwrap_or_else(|| "".into());
        map.set(&printed(call, &pair[0])?, value);
    }
    done(map)
}

fn select(call: &Call<'_>, keeps_named: bool) -> Outcome {
    let is_named = |key: &[u8]| call.rest(1).iter().any(|name| name.bytes() == Some(key));
    let entries = call.map(0).entries().into_iter();
    done(Map::new(MapKind::Any, entries.filter(|(key, _)| is_named(key) == keeps_named)))
}

/// `dig KEY… DEFAULT MAP`.
fn dig(call: &Call<'_>) -> Outcome {
    let count = call.rest(2).len();
    let mut found = call.value(count + 1);
    for key in &call.rest(0)[..count] {
        let member = match (&found, key) {
            (Value::Map(map), Value::Text(key)) if map.kind == MapKind::Any => map.get(key),
            _ => return Err("a key is not a string, or a value on the way is not a map".into()),
        };
        let Some(member) = member else {
            return Ok(call.value(count));
        };
        found = member;
    }
    Ok(found)
}
