//! What a leaked credential could reach, as the cluster knows it.

use crate::failure::Failure;
use crate::output::one_line;
use crate::response::{data_of, elements, typed};
use crate::session::Session;
use holdfast_client::Request;
use holdfast_wire::{
    INCIDENT_MANUAL_SECRETS_MAX, IncidentReach, Leak, LeakedCredential, LeakedLease,
    ReadableSecret, StoredSecretsPage,
};
use serde_json::{Value as Json, json};

pub(super) const REACH: &str = "sys/incident/reach";
const STORED: &str = "sys/incident/stored";
/// Maximum number of rows in a table.
pub(super) const ROWS_MAX: usize = 100;

/// The answers of the cluster.
pub(super) struct Plan {
    pub(super) reach: IncidentReach,
    /// The same response with its displayed fields.
    shown: Json,
    /// The secrets that only clients can change.
    pub(super) by_hand: Vec<ReadableSecret>,
    /// Whether it has all that must be revoked or rotated.
    pub(super) complete: bool,
    /// Apart from that, `--since` has left secrets out.
    pub(super) is_filtered: bool,
    /// What the plan does not cover.
    pub(super) notes: Vec<String>,
}

pub(super) async fn ask(session: &Session, route: &str, fields: Json) -> Result<Json, Failure> {
    Ok(data_of(&session.call(Request::post(route, fields)).await?))
}

impl Plan {
    pub(super) async fn find(
        session: &Session,
        shown: Json,
        fields: &Json,
        since_ms: Option<u64>,
    ) -> Result<Self, Failure> {
        let reach: IncidentReach = typed(REACH, &shown)?;
        let mut plan = Self {
            complete: reach.complete,
            is_filtered: false,
            reach,
            shown,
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
            plan.find_stored(session, fields, since_ms).await?;
        }
        Ok(plan)
    }

    /// `None` for a leaked secret.
    pub(super) const fn credential(&self) -> Option<&LeakedCredential> {
        match &self.reach.leak {
            Leak::Token(credential) | Leak::Entity(credential) => Some(credential),
            Leak::Path { .. } => None,
        }
    }

    async fn find_stored(
        &mut self,
        session: &Session,
        fields: &Json,
        since_ms: Option<u64>,
    ) -> Result<(), Failure> {
        let mut fields = fields.clone();
        if let Some(since_ms) = since_ms {
            fields["since"] = (since_ms / 1000).into();
        }
        let (mut unread, mut hidden) = (0, 0);
        loop {
            let page: StoredSecretsPage =
                typed(STORED, &ask(session, STORED, fields.clone()).await?)?;
            // Up to 0.3.0, `complete` does not cover the other two.
            self.complete &= page.complete && page.hidden == 0 && page.not_listed.is_empty();
            self.by_hand.extend(page.secrets);
            unread += page.unread;
            hidden += page.hidden;
            for mount in page.not_listed {
                self.notes.push(format!("Has too many secrets for a list: {mount}"));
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
    pub(super) async fn store(
        &self,
        session: &Session,
        route: &str,
        fields: &Json,
    ) -> Result<(), Failure> {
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
        session.call(Request::post(route, body)).await.map(drop)
    }

    pub(super) fn json(&self) -> Json {
        let mut shown = self.shown.clone();
        shown["complete"] = (self.complete && !self.is_filtered && self.reach.complete).into();
        (shown["by_hand"], shown["notes"]) = (json!(self.by_hand), json!(self.notes));
        shown
    }

    pub(super) fn print(&self, session: &Session) -> Result<(), Failure> {
        let (out, reach) = (session.out, &self.reach);
        let [tokens, identities] =
            ["tokens", "identities"].map(|name| elements(&self.shown[name]).len());
        let name = reach.name.escape_debug();
        out.line(&match &reach.leak {
            Leak::Path { .. } => format!(
                "Leaked secret: {name}\nReaders are not revoked (`holdfast access` lists them): tokens {tokens}, identities {identities}"
            ),
            Leak::Token(_) => format!("Leaked token: {name}\nTokens to revoke: {tokens}"),
            Leak::Entity(entity) => {
                let logins = entity.logins.join(", ");
                let logins = if logins.is_empty() { "none" } else { &logins }.escape_debug();
                format!("Leaked entity: {name}\nLogin names: {logins}\nTokens to revoke: {tokens}")
            }
        })?;
        out.line(&format!("Leases to revoke: {}", reach.leases.len()))?;
        out.line(&format!("Secrets to rotate: {}", reach.secrets.len()))?;
        let rows = reach.secrets.iter().map(|one| vec![one.path.clone(), one.state.clone()]);
        print_some(session, &["Path", "State"], rows)?;
        out.line(&format!("Secrets to rotate manually: {}", self.by_hand.len()))?;
        print_some(session, &["Path"], self.by_hand.iter().map(|one| vec![one.path.clone()]))?;
        for note in &self.notes {
            out.line(&one_line(&format!("Note: {note}")))?;
        }
        if !self.complete {
            out.line("This plan is incomplete.")?;
        }
        Ok(())
    }
}

/// Prints the first rows, and how many are left out.
pub(super) fn print_some(
    session: &Session,
    headings: &[&str],
    rows: impl ExactSizeIterator<Item = Vec<String>>,
) -> Result<(), Failure> {
    let count = rows.len();
    if count == 0 {
        return Ok(());
    }
    let shown: Vec<Vec<String>> = rows.take(ROWS_MAX).collect();
    session.out.table(headings, &shown)?;
    if count > ROWS_MAX {
        let more = count - ROWS_MAX;
        session.out.line(&format!("... and {more} more; --json shows all"))?;
    }
    session.out.line("")
}
