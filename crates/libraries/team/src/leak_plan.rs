//! What a leaked credential could reach, as the cluster knows it, and the revocation of its tokens.

use crate::api::{TeamApi, typed, write};
use holdfast_wire::{
    INCIDENT_MANUAL_SECRETS_MAX, IncidentReach, Leak, LeakedCredential, LeakedLease, LeakedTokens,
    ReadableSecret, StoredSecretsPage,
};
use serde_json::{Value as Json, json};

pub const REACH: &str = "sys/incident/reach";
pub const OPEN_INCIDENTS: &str = "sys/incident/open";
const STORED: &str = "sys/incident/stored";
/// Maximum number of requests for the remaining tokens of an entity. Each returns up to 500.
const TOKEN_ROUNDS_MAX: usize = 1_000;

/// The answers of the cluster.
pub struct LeakPlan {
    pub reach: IncidentReach,
    /// The secrets that only clients can change.
    pub by_hand: Vec<ReadableSecret>,
    /// Whether it has all that must be revoked or rotated.
    pub complete: bool,
    /// Apart from that, `--since` has left secrets out.
    pub is_filtered: bool,
    /// What the plan does not cover.
    pub notes: Vec<String>,
}

impl LeakPlan {
    /// `shown` is the response of [`REACH`] to `fields`.
    pub async fn find<A: TeamApi>(
        api: &A,
        shown: &Json,
        fields: &Json,
        since_ms: Option<u64>,
    ) -> Result<Self, A::Error> {
        let reach: IncidentReach = typed::<A, _>(REACH, shown)?;
        let mut plan = Self {
            complete: reach.complete,
            is_filtered: false,
            reach,
            by_hand: Vec::new(),
            notes: Vec::new(),
        };
        if let Some(credential) = plan.credential() {
            if credential.unlimited {
                let text = "It may change policies, identities or token roles, so it could have reached everything: check the audit log.";
                plan.notes.push(text.to_owned());
            }
            let text = "What it has created for others stays valid: orphan tokens, secret IDs, wrapped responses, certificates. `holdfast incident report` lists its requests.";
            plan.notes.push(text.to_owned());
        }
        if matches!(plan.reach.leak, Leak::Entity(_)) {
            let text = "Its batch tokens cannot be revoked. They work again if you enable it before they expire.";
            plan.notes.push(text.to_owned());
        }
        if let Some(mounts @ [_, ..]) =
            plan.credential().and_then(|one| one.unknown_logins.as_deref())
        {
            let text = "It has no token left that shows its policies from:";
            plan.notes.push(format!("{text} {}", mounts.join(", ")));
        } else if !plan.reach.complete {
            let text =
                "There are more tokens, leases, secrets or namespaces than this list can contain.";
            plan.notes.push(text.to_owned());
        }
        let partly: Vec<&str> = (plan.reach.secrets.iter())
            .filter(|secret| secret.partly != Some(false))
            .map(|secret| secret.path.as_str())
            .collect();
        if !partly.is_empty() {
            let text = "Only the value with a rotation is changed, so change the other values of:";
            plan.notes.push(format!("{text} {}", partly.join(", ")));
        }
        if let Leak::Path { by_hand, leases_complete } = &plan.reach.leak {
            plan.complete |= *leases_complete == Some(true);
            let secret = |path| ReadableSecret { path, last_read: None };
            plan.by_hand = by_hand.iter().cloned().map(secret).collect();
        } else {
            plan.find_stored(api, fields, since_ms).await?;
        }
        Ok(plan)
    }

    /// `None` for a leaked secret.
    #[must_use]
    pub const fn credential(&self) -> Option<&LeakedCredential> {
        match &self.reach.leak {
            Leak::Token(credential) | Leak::Entity(credential) => Some(credential),
            Leak::Path { .. } => None,
        }
    }

    async fn find_stored<A: TeamApi>(
        &mut self,
        api: &A,
        fields: &Json,
        since_ms: Option<u64>,
    ) -> Result<(), A::Error> {
        let mut fields = fields.clone();
        if let Some(since_ms) = since_ms {
            fields["since"] = (since_ms / 1000).into();
        }
        let (mut unread, mut hidden) = (0, 0);
        loop {
            let page: StoredSecretsPage =
                typed::<A, _>(STORED, &write(api, STORED, fields.clone()).await?)?;
            // Up to 0.3.0, `complete` does not cover the other two.
            self.complete &= page.complete && page.hidden == 0 && page.not_listed.is_empty();
            self.by_hand.extend(page.secrets);
            unread += page.unread;
            hidden += page.hidden;
            for mount in page.not_listed {
                self.notes.push(format!("Too many secrets to list, or an external plugin that cannot be examined: {mount}"));
            }
            match page.next {
                Some(next) => fields["after"] = next.into(),
                None => break,
            }
        }
        if self.by_hand.len() > INCIDENT_MANUAL_SECRETS_MAX {
            self.complete = false;
            self.notes.push(format!("An incident tracks {INCIDENT_MANUAL_SECRETS_MAX} of these secrets. Save the whole list first, with --dry-run --json."));
        }
        if unread > 0 {
            self.is_filtered = true;
            self.notes.push(format!(
                "{unread} stored secrets are left out: no read since then is recorded. Reads of the last minutes may be missing, so the incident stays open."
            ));
        }
        if hidden > 0 {
            let text =
                format!("{hidden} stored secrets are left out: your policies deny their paths.");
            self.notes.push(text);
        }
        Ok(())
    }

    /// Stores the plan, so that anyone can continue.
    pub async fn store<A: TeamApi>(
        &self,
        api: &A,
        route: &str,
        fields: &Json,
    ) -> Result<(), A::Error> {
        let lease = |lease: &LeakedLease| format!("{}{}", lease.namespace, lease.lease_id);
        let mut body = json!({
            "secrets": self.reach.secrets.iter().map(|one| &*one.path).collect::<Json>(),
            "leases": self.reach.leases.iter().map(lease).collect::<Json>(),
            "by_hand": self.by_hand.iter().take(INCIDENT_MANUAL_SECRETS_MAX).map(|one| &*one.path).collect::<Json>(),
        });
        if !self.complete || self.is_filtered {
            body["complete"] = false.into();
        }
        if let Some(token) = fields.get("token") {
            body["token"] = token.clone();
        }
        write(api, route, body).await.map(drop)
    }
}

/// Revokes the tokens of a credential. An entity must be disabled, and its incident open. Returns the number of
/// revoked tokens without their children.
pub async fn revoke_tokens<A: TeamApi>(
    api: &A,
    reach: &LeakedTokens,
    fields: &Json,
) -> Result<usize, A::Error> {
    let mut count = revoke_listed(api, reach).await?;
    if fields.get("entity").is_none() {
        return Ok(count);
    }
    for _ in 0..TOKEN_ROUNDS_MAX {
        let left: LeakedTokens = typed::<A, _>(REACH, &write(api, REACH, fields.clone()).await?)?;
        if left.tokens.is_empty() {
            return Ok(count);
        }
        count += revoke_listed(api, &left).await?;
    }
    Err(A::refusal("", "the entity has more tokens; run the command again"))
}

async fn revoke_listed<A: TeamApi>(api: &A, reach: &LeakedTokens) -> Result<usize, A::Error> {
    let mut count = 0;
    // Children end with their parents.
    for token in reach.tokens.iter().filter(|token| token.child != Some(true)) {
        revoke_accessor(api, &token.accessor).await?;
        count += 1;
    }
    Ok(count)
}

pub(crate) async fn revoke_accessor<A: TeamApi>(api: &A, accessor: &str) -> Result<(), A::Error> {
    match write(api, "auth/token/revoke-accessor", json!({ "accessor": accessor })).await {
        // It ended in the meantime.
        Err(error) if !A::describe(&error).1.contains("invalid accessor") => Err(error),
        _ => Ok(()),
    }
}
