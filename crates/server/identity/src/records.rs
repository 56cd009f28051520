//! Routes and handlers that are the same for entities and groups.

use crate::aliases;
use crate::input::{
    self, AFTER, AFTER_NAME, CRITERIA, LIMIT, check_same_id, keys_with_info, page, text,
};
use crate::store::{Record, Store};
use holdfast_contract::{
    Call, Field, Object, Refusal, Reply, Route, SysContext, SysMethod, TxnError,
};
use std::sync::Arc;

/// An entity or group with its own response, update and deletion.
pub(crate) trait Managed: Record {
    /// The error for a field with an unknown ID.
    const UNKNOWN_ID: &'static str;

    fn show(&self, ctx: &mut SysContext<'_>) -> Result<Object, Refusal>;

    /// The details in a list of IDs.
    fn summary(&self, ctx: &mut SysContext<'_>) -> Result<Object, Refusal>;

    /// Changes `known`, or creates a record with this name or a random one. Clients distinguish a
    /// new record from a changed one by the response's content.
    fn save(
        store: &mut Store<'_>,
        call: &Call,
        known: Option<Arc<Self>>,
        name: Option<&str>,
    ) -> Result<Reply, Refusal>;

    /// Deletes the record. Returns false if there is more to delete, which needs another transaction.
    fn remove(&self, store: &mut Store<'_>) -> Result<bool, Refusal>;
}

/// The route that reads, writes and deletes one record. Its pattern has either `{id}` or `{name*}`.
pub(crate) const fn record_route<T: Managed>(
    pattern: &'static str,
    summary: &'static str,
    fields: &'static [Field],
) -> Route {
    let methods = const {
        &[
            SysMethod::read(read::<T>),
            SysMethod::write(write_in_path::<T>),
            SysMethod::delete(delete::<T>),
        ]
    };
    Route::new(pattern, summary, fields, methods).merges()
}

pub(crate) const fn ids_route<T: Managed>(pattern: &'static str, summary: &'static str) -> Route {
    Route::new(pattern, summary, &[AFTER, LIMIT], const { &[SysMethod::list(list_ids::<T>)] })
}

pub(crate) const fn names_route<T: Managed>(pattern: &'static str, summary: &'static str) -> Route {
    let methods = const { &[SysMethod::list(list_names::<T>)] };
    Route::new(pattern, summary, &[AFTER_NAME, LIMIT], methods)
}

pub(crate) const fn lookup_route<T: Managed>(
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    Route::new(pattern, summary, CRITERIA, const { &[SysMethod::query(look_up::<T>)] })
}

fn has_id_in_path(call: &Call) -> bool {
    call.params.iter().any(|(name, _)| *name == "id")
}

/// The record that the path selects.
fn find<T: Managed>(store: &mut Store<'_>, call: &Call) -> Result<Option<Arc<T>>, TxnError> {
    if has_id_in_path(call) {
        store.get(call.param("id"))
    } else {
        store.by_name(call.param("name"))
    }
}

fn read<T: Managed>(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let found = find::<T>(&mut Store::of(ctx), call)?;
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

fn write_in_path<T: Managed>(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut store = Store::of(ctx);
    let known = find::<T>(&mut store, call)?;
    if has_id_in_path(call) {
        let known = known.ok_or_else(|| Refusal::field("id", T::UNKNOWN_ID))?;
        return T::save(&mut store, call, Some(known), None);
    }
    check_same_id(call, known.as_deref())?;
    T::save(&mut store, call, known, Some(call.written_name("name")))
}

fn delete<T: Managed>(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut store = Store::of(ctx);
    let found = find::<T>(&mut store, call)?;
    let done = found.map_or(Ok(true), |found| found.remove(&mut store))?;
    Ok(Reply { again: !done, ..Reply::none() })
}

fn list_ids<T: Managed>(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut store = Store::of(ctx);
    let names = store.names::<T>("");
    let keys = page(&mut store, call, &names)?;
    keys_with_info(keys, |id| {
        let found = Store::of(ctx).get::<T>(id)?;
        found.map(|found| Ok(found.summary(ctx)?.into())).transpose()
    })
}

/// Lists names as they were written, in the order of their normal forms.
fn list_names<T: Managed>(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut store = Store::of(ctx);
    let names = store.names::<T>("-name");
    let mut written = Vec::new();
    for name in page(&mut store, call, &names)? {
        written.extend(store.written_name::<T>(&name)?);
    }
    Reply::keys(written)
}

/// Finds a record by one of several criteria. Responds with 204 if there is none.
fn look_up<T: Managed>(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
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
