//! Settings with a name: keys, roles, clients and so on.

use crate::input::{AFTER, LIMIT, keys_with_info, quoted};
use crate::store::Store;
use holdfast_barrier::{Name, ScanGuard, Stored};
use holdfast_contract::{Call, Object, Refusal, Reply, Route, SysContext, SysMethod, listing};
use serde_json::Value as Json;
use std::sync::Arc;

/// A type of settings.
pub(crate) trait Setting: Stored + Clone {
    /// Part of the records' names.
    const KIND: &'static str;
    /// Maximum number of settings of one kind per namespace. Some requests read all of them.
    const COUNT_MAX: usize;
    /// The name that exists in every namespace without being created, and cannot be deleted.
    const BUILTIN: Option<&'static str> = None;

    /// For responses. Lists contain it without secrets.
    fn show(&self, list: bool) -> Object;

    /// The settings of [`Self::BUILTIN`] until they are stored.
    fn builtin() -> Option<Self> {
        None
    }
}

/// The route that lists the settings of a type.
pub(crate) const fn list_route<T: Setting>(pattern: &'static str, summary: &'static str) -> Route {
    Route::new(pattern, summary, &[AFTER, LIMIT], const { &[SysMethod::list(list::<T>)] })
}

pub(crate) fn names(ctx: &mut SysContext<'_>, kind: &str) -> Name {
    Store::of(ctx).root().with("oidc").with(kind)
}

pub(crate) fn load<T: Setting>(
    ctx: &mut SysContext<'_>,
    name: &str,
) -> Result<Option<Arc<T>>, Refusal> {
    let at = names(ctx, T::KIND).with(name);
    let found = ctx.txn.load(&at)?;
    if found.is_none() && T::BUILTIN == Some(name) {
        return Ok(T::builtin().map(Arc::new));
    }
    Ok(found)
}

pub(crate) fn save<T: Setting>(
    ctx: &mut SysContext<'_>,
    name: &str,
    setting: &T,
) -> Result<(), Refusal> {
    let all = names(ctx, T::KIND);
    let at = all.clone().with(name);
    if T::BUILTIN != Some(name)
        && !ctx.txn.contains(&at)?
        && ctx.txn.has_at_least(&all, T::COUNT_MAX, ScanGuard::SoftLimit)?
    {
        let text = format!("there can be at most {} of these", T::COUNT_MAX);
        return Err(Refusal::Invalid(text));
    }
    Ok(ctx.txn.store(&at, setting)?)
}

/// The names of all settings of a type.
pub(crate) fn all<T: Setting>(ctx: &mut SysContext<'_>) -> Result<Vec<String>, Refusal> {
    let names = names(ctx, T::KIND);
    let found = ctx.txn.list(&names, ScanGuard::PointInTime)?;
    let mut names: Vec<String> = found.into_iter().map(|child| child.component).collect();
    names.extend(T::BUILTIN.map(str::to_owned));
    names.sort_unstable();
    names.dedup();
    Ok(names)
}

/// Names the settings of a type that meet a condition, for an error; `None` if there are none.
pub(crate) fn users<T: Setting>(
    ctx: &mut SysContext<'_>,
    uses: impl Fn(&T) -> bool,
) -> Result<Option<String>, Refusal> {
    let mut found = Vec::new();
    for name in all::<T>(ctx)? {
        if load::<T>(ctx, &name)?.is_some_and(|setting| uses(&setting)) {
            found.push(name);
        }
    }
    let text = format!("currently referenced by these {}s: {}", T::KIND, found.join(", "));
    Ok((!found.is_empty()).then_some(text))
}

/// Refuses a field that names settings which do not exist.
pub(crate) fn check_known<T: Setting>(
    ctx: &mut SysContext<'_>,
    field: &str,
    names: &[String],
) -> Result<(), Refusal> {
    for name in names {
        if load::<T>(ctx, name)?.is_none() {
            let text =
                format!("names an unknown {0}: {0} {1} does not exist", T::KIND, quoted(name));
            return Err(Refusal::field(field, &text));
        }
    }
    Ok(())
}

pub(crate) fn exists<T: Setting>(ctx: &mut SysContext<'_>, call: &Call) -> Result<bool, Refusal> {
    let name = call.param("name");
    Ok(T::BUILTIN == Some(name) || load::<T>(ctx, name)?.is_some())
}

pub(crate) fn read<T: Setting>(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let found = load::<T>(ctx, call.param("name"))?;
    Ok(Reply::data(found.ok_or(Refusal::NotFound)?.show(false)))
}

pub(crate) fn delete<T: Setting>(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    delete_unused::<T>(ctx, call, None)
}

/// Deletes settings, unless they are built in or have [`users`].
pub(crate) fn delete_unused<T: Setting>(
    ctx: &mut SysContext<'_>,
    call: &Call,
    users: Option<String>,
) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let (kind, shown) = (T::KIND, quoted(name));
    if T::BUILTIN == Some(name) {
        return Err(Refusal::Invalid(format!("deletion of {kind} {shown} not allowed")));
    }
    let at = names(ctx, kind).with(name);
    if let Some(users) = users
        && ctx.txn.contains(&at)?
    {
        let text =
            format!("the {kind} is used: unable to delete {kind} {shown} because it is {users}");
        return Err(Refusal::Invalid(text));
    }
    ctx.txn.delete(&at)?;
    Ok(Reply::none())
}

pub(crate) fn list<T: Setting>(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let keys = listing::page(call, all::<T>(ctx)?);
    keys_with_info(keys, |name| Ok(load::<T>(ctx, name)?.map(|found| Json::from(found.show(true)))))
}

/// A list of texts with a limited length.
pub(crate) fn texts(call: &Call, field: &str) -> Result<Option<Vec<String>>, Refusal> {
    /// Maximum number of entries per list in an OIDC key, assignment, client or provider.
    const ENTRIES_MAX: usize = 10_000;
    Ok(crate::input::limited(call, field, ENTRIES_MAX)?.map(<[String]>::to_vec))
}

/// Like [`texts`], sorted and without duplicates.
pub(crate) fn sorted(call: &Call, field: &str) -> Result<Option<Vec<String>>, Refusal> {
    let mut given = texts(call, field)?;
    if let Some(given) = &mut given {
        given.sort_unstable();
        given.dedup();
    }
    Ok(given)
}
