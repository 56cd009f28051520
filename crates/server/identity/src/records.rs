//! Handlers that are the same for entities and groups.

use crate::aliases;
use crate::input::{self, check_same_id, keys_with_info, page, text};
use crate::store::{Record, Store};
use holdfast_contract::{Call, Object, Refusal, Reply, SysContext};
use std::sync::Arc;

/// An entity or group with its own response, update and deletion.
pub(crate) trait Managed: Record {
    /// The error for a field with an unknown ID.
    const UNKNOWN_ID: &'static str;

    fn show(&self, ctx: &mut SysContext<'_>) -> Result<Object, Refusal>;

    /// The details in a list of IDs.
    fn summary(&self, ctx: &mut SysContext<'_>) -> Result<Object, Refusal>;

    /// Changes `known`, or creates a record with this name or a random one.
    fn save(
        store: &mut Store<'_>,
        call: &Call,
        known: Option<Arc<Self>>,
        name: Option<&str>,
    ) -> Result<Reply, Refusal>;

    /// Deletes the record. Returns false if there is more to delete, which needs another transaction.
    fn remove(&self, store: &mut Store<'_>) -> Result<bool, Refusal>;
}

pub(crate) fn read_by_id<T: Managed>(
    ctx: &mut SysContext<'_>,
    call: &Call,
) -> Result<Reply, Refusal> {
    let found = Store::of(ctx).get::<T>(call.param("id"))?;
    Ok(Reply::data(found.ok_or(Refusal::NotFound)?.show(ctx)?))
}

pub(crate) fn read_by_name<T: Managed>(
    ctx: &mut SysContext<'_>,
    call: &Call,
) -> Result<Reply, Refusal> {
    let found = Store::of(ctx).by_name::<T>(call.param("name"))?;
    Ok(Reply::data(found.ok_or(Refusal::NotFound)?.show(ctx)?))
}

pub(crate) fn write<T: Managed>(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut store = Store::of(ctx);
    if let Some(id) = text(call, "id") {
        let known = store.get(id)?.ok_or_else(|| Refusal::field("id", T::UNKNOWN_ID))?;
        return T::save(&mut store, call, Some(known), None);
    }
    let name = text(call, "name");
    let known = match name {
        Some(name) => store.by_name(name)?,
        None => None,
    };
    T::save(&mut store, call, known, name)
}

pub(crate) fn write_by_id<T: Managed>(
    ctx: &mut SysContext<'_>,
    call: &Call,
) -> Result<Reply, Refusal> {
    let mut store = Store::of(ctx);
    let known = store.get(call.param("id"))?.ok_or_else(|| Refusal::field("id", T::UNKNOWN_ID))?;
    T::save(&mut store, call, Some(known), None)
}

pub(crate) fn write_by_name<T: Managed>(
    ctx: &mut SysContext<'_>,
    call: &Call,
) -> Result<Reply, Refusal> {
    let mut store = Store::of(ctx);
    let known = store.by_name::<T>(call.param("name"))?;
    check_same_id(call, known.as_deref())?;
    T::save(&mut store, call, known, Some(call.written_name("name")))
}

pub(crate) fn delete_by_id<T: Managed>(
    ctx: &mut SysContext<'_>,
    call: &Call,
) -> Result<Reply, Refusal> {
    let mut store = Store::of(ctx);
    let found = store.get::<T>(call.param("id"))?;
    delete(&mut store, found)
}

pub(crate) fn delete_by_name<T: Managed>(
    ctx: &mut SysContext<'_>,
    call: &Call,
) -> Result<Reply, Refusal> {
    let mut store = Store::of(ctx);
    let found = store.by_name::<T>(call.param("name"))?;
    delete(&mut store, found)
}

fn delete<T: Managed>(store: &mut Store<'_>, found: Option<Arc<T>>) -> Result<Reply, Refusal> {
    let done = found.map_or(Ok(true), |found| found.remove(store))?;
    Ok(Reply { again: !done, ..Reply::none() })
}

pub(crate) fn list_ids<T: Managed>(
    ctx: &mut SysContext<'_>,
    call: &Call,
) -> Result<Reply, Refusal> {
    let mut store = Store::of(ctx);
    let names = store.names::<T>("");
    let keys = page(&mut store, call, &names)?;
    keys_with_info(keys, |id| {
        let found = Store::of(ctx).get::<T>(id)?;
        found.map(|found| Ok(found.summary(ctx)?.into())).transpose()
    })
}

/// Lists names as they were written, in the order of their normal forms.
pub(crate) fn list_names<T: Managed>(
    ctx: &mut SysContext<'_>,
    call: &Call,
) -> Result<Reply, Refusal> {
    let mut store = Store::of(ctx);
    let names = store.names::<T>("-name");
    let mut written = Vec::new();
    for name in page(&mut store, call, &names)? {
        written.extend(store.written_name::<T>(&name)?);
    }
    Reply::keys(written)
}

/// Finds a record by one of several criteria. Responds with 204 if there is none.
pub(crate) fn look_up<T: Managed>(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let alias_name = text(call, "alias_name");
    let accessor = text(call, "alias_mount_accessor");
    let criteria = ["id", "name", "alias_id"];
    let given = criteria.iter().filter_map(|name| text(call, name));
    if given.chain(alias_name.or(accessor)).count() > 1 {
        let text = "query parameter conflict; send only one of id, name, alias_id and alias_name";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let found = if let Some(id) = text(call, "id") {
        Store::of(ctx).get::<T>(id)?
    } else if let Some(name) = text(call, "name") {
        Store::of(ctx).by_name(name)?
    } else if let Some(id) = text(call, "alias_id") {
        Store::of(ctx).by_visible_alias(id)?
    } else if let (Some(name), Some(accessor)) = (alias_name, accessor) {
        match input::auth_mount(ctx, accessor)? {
            Some(mount) => Store::of(ctx).by_alias(accessor, &mount.kind, name)?,
            None => None,
        }
    } else if criteria.iter().any(|name| call.fields.has(name)) {
        None
    } else {
        let text = "query parameter not supplied: one of id, name, alias_id, or alias_name with alias_mount_accessor is required";
        return Err(Refusal::Invalid(text.to_owned()));
    };
    match found {
        Some(found) => Ok(Reply::data(found.show(ctx)?)),
        None => Ok(Reply::none()),
    }
}

/// The aliases of a record for a response.
pub(crate) fn show_aliases<T: Record>(
    record: &T,
    ctx: &mut SysContext<'_>,
) -> Result<Vec<Object>, Refusal> {
    Store::of(ctx)
        .visible_aliases(record.subject())?
        .into_iter()
        .map(|alias| aliases::show(ctx, record, alias))
        .collect()
}
