//! Errors of ACME (RFC 8555, section 6.7).

use holdfast_contract::{Context, Refusal, Reply};
use serde_json::json;

/// An error that the client gets as a problem document.
pub(super) struct Problem {
    status: u16,
    /// The last part of its type.
    kind: &'static str,
    detail: String,
}

impl Problem {
    pub(super) fn new(status: u16, kind: &'static str, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        Self { status, kind, detail }
    }

    pub(super) fn malformed(detail: impl Into<String>) -> Self {
        Self::new(400, "malformed", detail)
    }

    pub(super) fn unauthorized(detail: impl Into<String>) -> Self {
        Self::new(401, "unauthorized", detail)
    }
}

/// Why a request failed.
pub(super) enum Failure {
    Problem(Problem),
    Refused(Refusal),
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self::Problem(problem)
    }
}

impl<T: Into<Refusal>> From<T> for Failure {
    fn from(refusal: T) -> Self {
        Self::Refused(refusal.into())
    }
}

impl Failure {
    /// The response. Nothing that the request wrote is committed.
    ///
    /// A failure may depend on state that this node has not received yet, such as a new account. So it is told only
    /// after a linearizable read; until then it is an ordinary error, with which the pipeline evaluates again.
    pub(super) fn reply(self, ctx: &mut Context<'_>) -> Result<Reply, Refusal> {
        let problem = match self {
            Self::Problem(problem) => problem,
            Self::Refused(Refusal::Invalid(text)) => Problem::malformed(text),
            Self::Refused(Refusal::NotFound) => Problem::new(404, "malformed", "not found"),
            Self::Refused(other) => return Err(other),
        };
        if !ctx.txn.is_linearizable() {
            return Err(Refusal::Invalid(problem.detail));
        }
        ctx.txn.discard_writes()?;
        let document = json!({
            "type": format!("urn:ietf:params:acme:error:{}", problem.kind),
            "detail": problem.detail,
            "status": problem.status,
        });
        let mut reply = Reply::text("application/problem+json", document.to_string());
        reply.status = Some(problem.status);
        Ok(reply)
    }
}
