//! The functions of a route, and what the reply of a confined one may ask for.

use crate::{Call, Context, FollowUp, Refusal, Reply, SecretRead, SysContext};

/// A handler of an engine or auth method.
pub type Handler<T = Reply> = fn(&mut Context<'_>, &Call) -> Result<T, Refusal>;
/// A privileged handler.
pub type SysHandler<T = Reply> = fn(&mut SysContext<'_>, &Call) -> Result<T, Refusal>;
/// A handler, or the check whether the target of a write exists.
pub type RouteFn<T> = Callback<Handler<T>, SysHandler<T>>;

/// A function that gets either a [`Context`] or a [`SysContext`].
#[derive(Clone, Copy, Debug)]
pub enum Callback<C, S> {
    Confined(C),
    Sys(S),
}

impl RouteFn<bool> {
    /// Whether policies must grant `update`, and not `create`.
    pub fn exists(self, ctx: &mut SysContext<'_>, call: &Call) -> Result<bool, Refusal> {
        match self {
            Self::Confined(exists) => exists(&mut ctx.confined(), call),
            Self::Sys(exists) => exists(ctx, call),
        }
    }
}

impl RouteFn<Reply> {
    /// Evaluates the call in the context's transaction.
    pub fn handle(self, ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
        let handler = match self {
            Self::Confined(handler) => handler,
            Self::Sys(handler) => return handler(ctx, call),
        };
        let ctx = &mut ctx.confined();
        let result = handler(ctx, call);
        let is_allowed = match &result {
            Ok(reply) => stays_within(reply, ctx),
            // The pipeline counts it against an entity, which could be of any namespace.
            Err(Refusal::WrongCode { entity }) => {
                ctx.mount.is_auth() && entity.as_ref().is_some_and(|it| it.0 == ctx.namespace)
            }
            Err(_) => true,
        };
        if is_allowed {
            return result;
        }
        tracing::error!(kind = ctx.mount.kind, "handler is not confined");
        Err(Refusal::Internal(
            "a reply reaches outside its mount, or has a login that is not from an auth method",
        ))
    }
}

/// The pipeline acts on a reply with the whole transaction.
fn stays_within(reply: &Reply, ctx: &Context<'_>) -> bool {
    let may_follow = match &reply.follow_up {
        None | Some(FollowUp::Lease(_) | FollowUp::Share(_)) => true,
        Some(FollowUp::Login(_)) => ctx.mount.is_auth(),
        Some(FollowUp::CallPlugin(_)) => ctx.mount.plugin.is_some(),
        Some(FollowUp::Revoke(leases)) => leases.iter().all(|(of, _)| *of == ctx.mount.id),
        Some(_) => false,
    };
    let has_token = reply.auth.is_some() || reply.wrap.is_some() || reply.wrapped_auth.is_some();
    let has_lease = matches!(&reply.lease, Some(lease) if !lease.lease_id.is_empty());
    let is_own = |read: &SecretRead| {
        let names = ctx.txn.check(&read.secret).and(ctx.txn.check(&read.time));
        read.place.is_none() && names.is_ok()
    };
    may_follow && !has_token && !has_lease && reply.reads.iter().all(is_own)
}
