//! The record that an item stands for: an import of the mount's kind, or one of its routes.

use holdfast_barrier::{Txn, TxnError};
use holdfast_contract::{
    Call, Effect, FollowUp, Import, Kind, Matched, MountEntry, Namespace, Object, Operation,
    Refusal, Reply, Rewrite, Run, SysContext, SysImport, decode, mounts, namespaces, route_call,
};
use holdfast_host::plugin_mounts::imports::end_process;
use holdfast_types::{CanonPath, MountId};
use serde_json::Value as Json;
use std::sync::Arc;

/// A mount with its namespace.
pub(super) type Place = (Arc<Namespace>, Arc<MountEntry>);

pub(super) fn locate(
    txn: &mut Txn,
    namespace: &str,
    mount: &str,
) -> Result<Option<Place>, TxnError> {
    let Some(namespace) = namespaces::at(txn, namespace)? else {
        return Ok(None);
    };
    Ok(mounts::at(txn, namespace.id, mount)?.map(|mount| (namespace, mount)))
}

pub(super) enum Target<'a> {
    Import(&'static Import, &'a str),
    SysImport(&'static SysImport, &'a str),
    Route(&'static Kind, CanonPath),
}

impl<'a> Target<'a> {
    pub(super) fn of(ctx: &SysContext<'_>, name: &str, key: &'a str) -> Result<Self, Refusal> {
        let kind = ctx.mount.kind(ctx.kinds).ok_or(Refusal::Internal("unknown mount kind"))?;
        let mut privileged = kind.sys_imports.iter().copied().flatten();
        if let Some(import) = privileged.find(|import| import.name == name) {
            return Ok(Self::SysImport(import, key));
        }
        if !name.is_empty() {
            let found = kind.imports.iter().copied().flatten().find(|import| import.name == name);
            return found
                .map(|import| Self::Import(import, key))
                .ok_or_else(|| {
                    invalid("the mount cannot import it; use the same version of Holdfast for the command and the server")
                });
        }
        let path = CanonPath::parse(key).map_err(|why| invalid(&why.to_string()))?;
        if ctx.mount.id == mounts::SYSTEM && path.as_str().starts_with("migration") {
            return Err(invalid("an item cannot control the migration"));
        }
        Ok(Self::Route(kind, path))
    }

    /// Refuses a write for reasons that depend on no other record.
    pub(super) fn check(&self, data: &Json) -> Result<(), Refusal> {
        match self {
            Self::Import(..) | Self::SysImport(..) => Ok(()),
            Self::Route(kind, path) => decoded(&written(kind, path)?, body(data)?).map(drop),
        }
    }

    /// Whether it is the configuration of a mount, of which there is only one.
    pub(super) fn is_single(&self) -> bool {
        match self {
            Self::Import(..) | Self::SysImport(..) => false,
            Self::Route(kind, path) => written(kind, path).is_ok_and(|to| to.params.is_empty()),
        }
    }

    /// Whether a write may keep the fields that it leaves out. That of an SSH role does not, and a deletion would also
    /// change `config/zeroaddress`.
    pub(super) fn merges(&self) -> bool {
        let Self::Route(kind, path) = self else {
            return false;
        };
        path.as_str().starts_with("role") && kind.name != "ssh"
            || written(kind, path).is_ok_and(|to| to.route.rewrite == Rewrite::Merges)
    }

    /// `None` if there is no record, or no route that reads it.
    pub(super) fn state(&self, ctx: &mut SysContext<'_>) -> Result<Option<Json>, Refusal> {
        let (kind, path) = match self {
            Self::Import(import, key) => return (import.state)(&mut ctx.confined(), key),
            Self::SysImport(import, key) => return (import.state)(ctx, key),
            Self::Route(kind, path) => (kind, path),
        };
        let read = route_call(kind.routes, Operation::Read, path).ok();
        let Some(read) = read.filter(|read| read.method.effect == Effect::Read) else {
            return Ok(None);
        };
        match run(ctx, &read, Object::new()) {
            Ok(reply) => Ok(reply.data.map(Json::Object)),
            // Some routes answer with 400 until they are configured.
            Err(
                Refusal::NotFound
                | Refusal::NoRoute(_)
                | Refusal::Gone(_)
                | Refusal::Misdirected(_)
                | Refusal::Invalid(_),
            ) => Ok(None),
            Err(other) => Err(other),
        }
    }

    /// Whether a state shows only defaults, because nobody has written the record.
    pub(super) fn is_default(
        &self,
        ctx: &mut SysContext<'_>,
        state: &Json,
    ) -> Result<bool, Refusal> {
        if ctx.mount.is_builtin() {
            return Ok(false);
        }
        // All records of a mount are below its ID.
        let mut id = [0; 16];
        ctx.txn.fill_random(&mut id);
        let empty = MountEntry { id: MountId(id), ..ctx.mount.clone() };
        Ok(self.state(&mut ctx.on_mount(&empty))?.as_ref() == Some(state))
    }

    /// Returns the route's warnings.
    pub(super) fn put(
        &self,
        ctx: &mut SysContext<'_>,
        data: &Json,
    ) -> Result<Vec<String>, Refusal> {
        match self {
            Self::Import(import, key) => {
                end_process(ctx)?;
                (import.put)(&mut ctx.confined(), key, data).map(|()| Vec::new())
            }
            Self::SysImport(import, key) => (import.put)(ctx, key, data).map(|()| Vec::new()),
            Self::Route(kind, path) => Ok(run(ctx, &written(kind, path)?, body(data)?)?.warnings),
        }
    }

    /// Returns false if the route cannot delete.
    pub(super) fn remove(&self, ctx: &mut SysContext<'_>) -> Result<bool, Refusal> {
        let (kind, path) = match self {
            Self::Import(import, key) => {
                end_process(ctx)?;
                return (import.remove)(&mut ctx.confined(), key).map(|()| true);
            }
            Self::SysImport(import, key) => return (import.remove)(ctx, key).map(|()| true),
            Self::Route(kind, path) => (kind, path),
        };
        let Ok(delete) = route_call(kind.routes, Operation::Delete, path) else {
            return Ok(false);
        };
        match run(ctx, &delete, Object::new()) {
            Ok(_) | Err(Refusal::NotFound) => Ok(true),
            Err(other) => Err(other),
        }
    }
}

fn invalid(text: &str) -> Refusal {
    Refusal::Invalid(text.to_owned())
}

fn written(kind: &Kind, path: &CanonPath) -> Result<Matched, Refusal> {
    route_call(kind.routes, Operation::Write, path).map_err(|why| match why {
        Refusal::NotFound | Refusal::Unsupported => invalid("Holdfast has no such route"),
        other => other,
    })
}

fn body(data: &Json) -> Result<Object, Refusal> {
    data.as_object().cloned().ok_or_else(|| invalid("its data is not a JSON object"))
}

/// Unlike a request, fails for an unknown field: it may be a restriction.
fn decoded(matched: &Matched, body: Object) -> Result<Call, Refusal> {
    let (fields, warnings) = decode(matched.route, &matched.params, &[], body)?;
    if let Some(warning) = warnings.first() {
        let text = format!("it has settings that Holdfast does not know: {warning}");
        return Err(Refusal::Invalid(text));
    }
    Ok(Call {
        operation: matched.method.operation,
        path: matched.path.clone(),
        params: matched.params.clone(),
        fields,
    })
}

/// Runs a route's handler, which must do all its work in this transaction.
fn run(ctx: &mut SysContext<'_>, matched: &Matched, body: Object) -> Result<Reply, Refusal> {
    if let Run::InTransaction(handler) = matched.method.run {
        let call = decoded(matched, body)?;
        let reply = handler.handle(ctx, &call)?;
        // The leader revokes leases that have ended.
        if !reply.again && matches!(reply.follow_up, None | Some(FollowUp::Revoke(_))) {
            return Ok(reply);
        }
    }
    Err(invalid("it cannot be changed in one transaction; make this change by hand"))
}
