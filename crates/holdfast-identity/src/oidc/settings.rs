//! Settings with a name: keys, roles, clients and so on.

use crate::input::{AFTER, LIMIT, keys_with_info, page};
use crate::store::Store;
use holdfast_barrier::{Name, Stored};
use holdfast_contract::{Call, Context, Field, Object, Refusal, Reply};
use serde_json::Value as Json;
use std::sync::Arc;

/// Fields of lists.
pub(crate) const LIST: &[Field] = &[AFTER, LIMIT];

/// A type of settings.
pub(crate) trait Setting: Stored + Clone {
    /// Part of the records' names.
    const KIND: &'static str;
    /// Maximum number of settings of one kind per namespace. Some requests read all of them.
    const COUNT_MAX: usize;

    /// For responses. Lists contain it without secrets.
    fn show(&self, list: bool) -> Object;

    /// Settings that exist without being stored.
    fn builtin(_: &str) -> Option<Self> {
        None
    }
}

pub(crate) fn names(ctx: &mut Context<'_>, kind: &str) -> Name {
    Store::of(ctx).root().with("oidc").with(kind)
}

pub(crate) fn load<T: Setting>(
    ctx: &mut Context<'_>,
    name: &str,
) -> Result<Option<Arc<T>>, Refusal> {
    let at = names(ctx, T::KIND).with(name);
    let found = ctx.txn.load(&at)?;
    Ok(found.or_else(|| T::builtin(name).map(Arc::new)))
}

pub(crate) fn save<T: Setting>(
    ctx: &mut Context<'_>,
    name: &str,
    setting: &T,
) -> Result<(), Refusal> {
    let all = names(ctx, T::KIND);
    let at = all.clone().with(name);
    if !ctx.txn.contains(&at)? && ctx.txn.count_below(&all, T::COUNT_MAX)? >= T::COUNT_MAX {
        let text = format!("there can be at most {} of these", T::COUNT_MAX);
        return Err(Refusal::Invalid(text));
    }
    Ok(ctx.txn.store(&at, setting)?)
}

/// The names of all settings of a type.
pub(crate) fn all<T: Setting>(ctx: &mut Context<'_>) -> Result<Vec<String>, Refusal> {
    let names = names(ctx, T::KIND);
    let found = ctx.txn.list(&names)?;
    Ok(found.into_iter().map(|child| child.segment).collect())
}

pub(crate) fn read<T: Setting>(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let found = load::<T>(ctx, call.param("name"))?;
    Ok(Reply::data(found.ok_or(Refusal::NotFound)?.show(false)))
}

pub(crate) fn delete<T: Setting>(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let at = names(ctx, T::KIND).with(call.param("name"));
    ctx.txn.delete(&at)?;
    Ok(Reply::none())
}

pub(crate) fn list<T: Setting>(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let names = names(ctx, T::KIND);
    let keys = page(&mut Store::of(ctx), call, &names)?;
    keys_with_info(keys, |name| {
        Ok(load::<T>(ctx, name)?.map(|found| Json::from(found.show(true))))
    })
}

/// A list of texts with a limited length.
pub(crate) fn texts(call: &Call, field: &str) -> Result<Option<Vec<String>>, Refusal> {
    /// Maximum number of entries per list in an OIDC key, assignment, client or provider.
    const ENTRIES_MAX: usize = 1000;
    Ok(crate::input::limited(call, field, ENTRIES_MAX)?.map(<[String]>::to_vec))
}

/// A duration in seconds.
pub(crate) fn seconds(call: &Call, field: &str) -> Option<u64> {
    call.fields.duration(field).map(|given| given.as_secs())
}
