//! Visits all mounts of a namespace, or of a tree of namespaces, in as many transactions as that takes.
//!
//! The result is no snapshot. It covers every mount that exists from the start of the walk to its end.

use crate::{Call, Field, FieldKind, MountEntry, Refusal, Reply, SysContext, mounts, namespaces};
use holdfast_barrier::Txn;
use holdfast_types::NamespaceId;
use std::sync::Arc;

/// Number of mounts and namespaces per transaction, which can read only so many records.
const VISITS_AT_ONCE: usize = 200;

/// The field that extends a request to the whole tree.
pub const CHILD_NAMESPACES: Field = Field::new(
    "include_child_namespaces",
    FieldKind::Boolean,
    "Also examine all namespaces below this one.",
)
.public();

/// One call of the visitor.
pub struct MountVisit<'a> {
    pub txn: &'a mut Txn,
    pub namespace: NamespaceId,
    /// Relative to the namespace in which the walk began.
    pub namespace_path: &'a str,
    pub mount: &'a MountEntry,
    /// It is disabled, and its data is not deleted yet.
    pub is_removed: bool,
    /// Empty at first. While the visitor leaves a position here, it is called again for this mount.
    pub cursor: &'a mut Vec<u8>,
}

/// The position of a walk, and what it has found.
#[derive(Clone)]
pub struct MountWalk<T> {
    pub found: T,
    start_path: String,
    /// The last one is being visited.
    namespaces: Vec<NamespaceId>,
    mounts: Option<Arc<[(MountEntry, bool)]>>,
    next_mount: usize,
    cursor: Vec<u8>,
}

impl<T: Clone + Default + Send + Sync + 'static> MountWalk<T> {
    /// A walk through these namespaces, which are at or below `start_path`.
    #[must_use]
    pub fn new(start_path: &str, namespaces: Vec<NamespaceId>) -> Self {
        Self {
            found: T::default(),
            start_path: start_path.to_owned(),
            namespaces,
            mounts: None,
            next_mount: 0,
            cursor: Vec::new(),
        }
    }

    /// Does one transaction's part. Returns whether the walk has ended.
    pub fn step(
        &mut self,
        txn: &mut Txn,
        visit: impl Fn(MountVisit<'_>, &mut T) -> Result<(), Refusal>,
    ) -> Result<bool, Refusal> {
        for _ in 0..VISITS_AT_ONCE {
            let Some(&id) = self.namespaces.last() else {
                return Ok(true);
            };
            let namespace = namespaces::by_id(txn, id)?;
            if namespace.is_some() && self.mounts.is_none() {
                let enabled = mounts::committed(txn, id)?.into_iter().map(|one| (one, false));
                let removed = mounts::removed(txn, id)?.into_iter().map(|one| (one, true));
                self.mounts = Some(enabled.chain(removed).collect());
            }
            let next = self.mounts.as_ref().and_then(|all| all.get(self.next_mount));
            let Some((namespace, (mount, is_removed))) = namespace.zip(next) else {
                self.namespaces.pop();
                (self.mounts, self.next_mount, self.cursor) = (None, 0, Vec::new());
                continue;
            };
            let visited = MountVisit {
                txn,
                namespace: id,
                namespace_path: namespace.below(&self.start_path).unwrap_or_default(),
                mount,
                is_removed: *is_removed,
                cursor: &mut self.cursor,
            };
            visit(visited, &mut self.found)?;
            if !self.cursor.is_empty() {
                break;
            }
            self.next_mount += 1;
        }
        Ok(false)
    }

    /// Answers a request with what the whole walk finds. Its route has the field [`CHILD_NAMESPACES`].
    pub fn answer(
        ctx: &mut SysContext<'_>,
        call: &Call,
        visit: impl Fn(MountVisit<'_>, &mut T) -> Result<(), Refusal>,
        show: impl FnOnce(T) -> Reply,
    ) -> Result<Reply, Refusal> {
        let mut walk = match ctx.progress::<Self>() {
            Some(walk) => walk,
            None => {
                let mut all = match call.fields.boolean(CHILD_NAMESPACES.name) {
                    Some(true) => namespaces::all_below(ctx.txn, ctx.namespace)?,
                    _ => Vec::new(),
                };
                all.push(ctx.namespace);
                Self::new(ctx.namespace_path, all)
            }
        };
        if walk.step(ctx.txn, visit)? {
            return Ok(show(walk.found));
        }
        Ok(Reply::again_with(walk))
    }
}
