//! The rights for a move or a copy: those of the requests that would do the same by hand.
//!
//! Each of these requests is routed and decoded, so that parameter constraints see the values that
//! are written. None can carry an MFA code, wait for approval or be wrapped, so a rule that demands
//! one of these refuses the whole transfer.

use super::Place;
use super::history::History;
use holdfast_access::{Acl, Capability, Inputs, Missing, acl_of_caller};
use holdfast_contract::{
    Kind, MountEntry, Object, Operation, Refusal, SysContext, decode, route_call,
};
use holdfast_engines::kv_v2::record::SecretRecord;
use holdfast_engines::support::object;
use holdfast_types::CanonPath;

const VISIBLE: &str = "a policy must allow access to the source and to the destination";
const READ: &str = "the source needs \"read\", in KV version 2 on both data/ and metadata/";
const ERASE: &str = "a move needs \"delete\" on the source, in KV version 2 on metadata/";
const UNDELETE: &str = "the source has deleted versions, so it needs \"update\" on undelete/; without_history takes only the current version";
const CREATE: &str = "the destination needs \"create\", in KV version 2 on data/";
const SETTINGS: &str =
    "the secret has settings or custom metadata, so the destination needs \"update\" on metadata/";
const PARAMETERS: &str = "the parameter constraints of a policy do not allow a version or a setting of this secret; without_history takes only the current version";
const DEMANDS: &str = "a policy demands an MFA code, an approval or response wrapping for the source or the destination, which a move or a copy cannot provide; read and write the secret instead";

/// See [`holdfast_contract::Host::allows`].
pub(crate) fn allows(
    ctx: &mut SysContext<'_>,
    operation: Operation,
    path: &str,
    body: Object,
) -> Result<bool, Refusal> {
    Rights::of_caller(ctx)?.allow(ctx, operation, path, body)
}

pub(crate) struct Rights(Acl);

impl Rights {
    /// Like [`allows`], without loading the policies again.
    pub(crate) fn allow(
        &self,
        ctx: &SysContext<'_>,
        operation: Operation,
        path: &str,
        body: Object,
    ) -> Result<bool, Refusal> {
        let capability = match operation {
            Operation::Read => Capability::Read,
            Operation::Write => Capability::Update,
            Operation::Delete => Capability::Delete,
            _ => return Err(Refusal::Internal("unsupported question about rights")),
        };
        let kind = ctx.mount.kind(ctx.kinds).ok_or(Refusal::Unsupported)?;
        match self.check_route((ctx.mount, kind, path), capability, body, "") {
            Err(Refusal::DeniedWith(_)) => Ok(false),
            checked => checked.map(|()| true),
        }
    }

    pub(crate) fn of_caller(ctx: &mut SysContext<'_>) -> Result<Self, Refusal> {
        let caller = ctx.caller.ok_or(Refusal::Denied)?;
        acl_of_caller(ctx.txn, caller, ctx.namespace_path).map(Self)
    }

    /// Only callers with rights below a path learn what is mounted there.
    pub(super) fn check_visible(&self, directory: &str) -> Result<(), Refusal> {
        self.0.grants_below(directory).then_some(()).ok_or(Refusal::DeniedWith(VISIBLE))
    }

    pub(super) fn check_read(&self, place: &Place) -> Result<(), Refusal> {
        self.check((place, "data"), Capability::Read, Object::new(), READ)?;
        self.check((place, "metadata"), Capability::Read, Object::new(), READ)
    }

    pub(super) fn check_erase(&self, place: &Place) -> Result<(), Refusal> {
        self.check((place, "metadata"), Capability::Delete, Object::new(), ERASE)
    }

    /// Every version can be read at the destination, and a deleted one restored, so the caller must be
    /// able to do the same at the source. [`Self::check_read`] covers the current version.
    pub(super) fn check_versions(
        &self,
        place: &Place,
        record: &SecretRecord,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        for number in record.with_value().filter(|number| *number != record.current) {
            let query = object::of([("version", number.into())]);
            self.check((place, "data"), Capability::Read, query, READ)?;
        }
        let deleted: Vec<u64> = record
            .versions()
            .filter(|(_, version)| !version.destroyed && version.is_deleted(now_ms))
            .map(|(number, _)| number)
            .collect();
        if deleted.is_empty() {
            return Ok(());
        }
        let body = object::of([("versions", deleted.into())]);
        self.check((place, "undelete"), Capability::Update, body, UNDELETE)
    }

    pub(super) fn check_create(&self, place: &Place, history: &History) -> Result<(), Refusal> {
        let create = |value: Object| {
            let body =
                if place.is_versioned() { object::of([("data", value.into())]) } else { value };
            self.check((place, "data"), Capability::Create, body, CREATE)
        };
        if history.values.is_empty() {
            create(Object::new())?;
        }
        for text in &history.values {
            // The parser's error is discarded, because it may quote the secret.
            let value = serde_json::from_slice::<Object>(text)
                .map_err(|_| Refusal::Internal("stored object is not valid JSON"))?;
            create(value)?;
        }
        let settings = history.settings();
        if settings.is_empty() || !place.is_versioned() {
            return Ok(());
        }
        self.check((place, "metadata"), Capability::Update, settings, SETTINGS)
    }

    /// Checks one request to a part of a secret, such as `data`. `advice` says what it needs.
    pub(super) fn check(
        &self,
        (place, part): (&Place, &str),
        capability: Capability,
        body: Object,
        advice: &'static str,
    ) -> Result<(), Refusal> {
        let route = place.route(part);
        self.check_route((&place.mount, place.kind, &route), capability, body, advice)
    }

    fn check_route(
        &self,
        (mount, kind, route): (&MountEntry, &Kind, &str),
        capability: Capability,
        body: Object,
        advice: &'static str,
    ) -> Result<(), Refusal> {
        let operation = match capability {
            Capability::Read => Operation::Read,
            Capability::Delete => Operation::Delete,
            _ => Operation::Write,
        };
        let parse =
            |text: &str| CanonPath::parse(text).map_err(|why| Refusal::Invalid(why.to_string()));
        let matched = route_call(kind.routes, operation, &parse(route)?)?;
        let (fields, _) = decode(matched.route, &matched.params, &[], body)?;
        let inputs = Inputs { route: matched.route, fields: &fields, wrap_ttl: None };
        let path = parse(&format!("{}{route}", mount.path))?;
        let (mfa_methods, approvals) = self.0.demands(&path, false, &[capability]);
        let text = match self.0.explain(&path, capability, &inputs).missing {
            None if mfa_methods.is_empty() && approvals.factors.is_empty() => return Ok(()),
            None | Some(Missing::Wrapping) => DEMANDS,
            Some(Missing::Parameter(_) | Missing::Value(_)) => PARAMETERS,
            Some(_) => advice,
        };
        Err(Refusal::DeniedWith(text))
    }
}
