//! What a leaked credential could reach, as the cluster knows it.

use super::OPEN;
use crate::failure::Failure;
use crate::output::plain_text;
use crate::response::data_of;
use crate::session::Session;
use holdfast_client::Request;
use serde_json::{Map, Value as Json, json};

/// Maximum number of rows in a table.
pub(super) const ROWS_MAX: usize = 100;

/// The answers of the cluster.
pub(super) struct Plan {
    pub(super) reach: Json,
    /// The secrets that only clients can change.
    pub(super) by_hand: Vec<Json>,
    /// What the plan does not cover.
    pub(super) notes: Vec<String>,
}

pub(super) async fn ask(session: &Session, route: &str, fields: Json) -> Result<Json, Failure> {
    let request = Request::post(&format!("sys/incident/{route}"), fields);
    let response = session.call(request).await?;
    Ok(data_of(&response))
}

pub(super) fn items(of: &Json, name: &str) -> Vec<Json> {
    of[name].as_array().cloned().unwrap_or_default()
}

pub(super) fn texts(of: &Json, name: &str, field: &str) -> Vec<String> {
    let items = items(of, name);
    items.iter().map(|item| plain_text(&item[field])).collect()
}

impl Plan {
    pub(super) async fn find(
        session: &Session,
        reach: Json,
        fields: &Json,
        since_ms: Option<u64>,
    ) -> Result<Self, Failure> {
        let mut plan = Self {
            reach,
            by_hand: Vec::new(),
            notes: Vec::new(),
        };
        if plan.reach["unlimited"] == true {
            let text = "It may change policies, identities or token roles, so it could have reached everything: check the audit log.";
            plan.notes.push(text.to_owned());
        }
        if plan.reach["type"] != "path" {
            let text = "What it has created for others stays valid: orphan tokens, secret IDs, wrapped responses, certificates. `holdfast incident report` lists its requests.";
            plan.notes.push(text.to_owned());
        }
        if plan.reach["complete"] == false {
            let text =
                "There are more tokens, leases, secrets or namespaces than this list can contain.";
            plan.notes.push(text.to_owned());
        }
        let partly = items(&plan.reach, "secrets").into_iter();
        let partly: Vec<String> = partly
            .filter(|secret| secret["partly"] == true)
            .map(|secret| plain_text(&secret["path"]))
            .collect();
        if !partly.is_empty() {
            let text = "Only the value with a rotation is changed, so change the other values of:";
            plan.notes.push(format!("{text} {}", partly.join(", ")));
        }
        if plan.reach["type"] == "path" {
            let path = |path| json!({ "path": path });
            plan.by_hand = items(&plan.reach, "by_hand")
                .into_iter()
                .map(path)
                .collect();
        } else {
            plan.find_stored(session, fields, since_ms).await?;
        }
        Ok(plan)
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
            let page = ask(session, "stored", fields.clone()).await?;
            self.by_hand.extend(items(&page, "secrets"));
            unread += page["unread"].as_u64().unwrap_or_default();
            hidden += page["hidden"].as_u64().unwrap_or_default();
            for mount in items(&page, "not_listed") {
                let text = format!("Has too many secrets for a list: {}", plain_text(&mount));
                self.notes.push(text);
            }
            match page["next"].as_str() {
                Some(next) => fields["after"] = next.into(),
                None => break,
            }
        }
        if unread > 0 {
            self.notes.push(format!(
                "{unread} stored secrets are left out: no read since then is recorded. Reads of the last minutes may be missing."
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
    pub(super) async fn store(&self, session: &Session, fields: &Json) -> Result<(), Failure> {
        let leases = items(&self.reach, "leases");
        let lease = |lease: &Json| {
            let (namespace, id) = (&lease["namespace"], &lease["lease_id"]);
            format!("{}{}", plain_text(namespace), plain_text(id))
        };
        let path = |item: &Json| plain_text(&item["path"]);
        let mut body = json!({
            "secrets": texts(&self.reach, "secrets", "path"),
            "leases": leases.iter().map(lease).collect::<Vec<_>>(),
            "by_hand": self.by_hand.iter().map(path).collect::<Vec<_>>(),
        });
        if let Some(token) = fields.get("token") {
            body["token"] = token.clone();
        }
        session.call(Request::post(&self.route(), body)).await?;
        Ok(())
    }

    /// The route of the incident.
    pub(super) fn route(&self) -> String {
        format!("{OPEN}/{}", plain_text(&self.reach["id"]))
    }

    pub(super) fn json(&self) -> Json {
        let mut shown = Map::new();
        if let Json::Object(reach) = &self.reach {
            shown.extend(reach.clone());
        }
        shown.insert("by_hand".to_owned(), self.by_hand.clone().into());
        shown.insert("notes".to_owned(), self.notes.clone().into());
        Json::Object(shown)
    }

    pub(super) fn print(&self, session: &Session) -> Result<(), Failure> {
        let (out, reach) = (session.out, &self.reach);
        let count = |name: &str| reach[name].as_array().map_or(0, Vec::len);
        let name = plain_text(&reach["name"]).escape_debug().to_string();
        if reach["type"] == "path" {
            out.line(&format!("Leaked secret: {name}"))?;
            out.line(&format!(
                "Readers are not revoked (`holdfast access` lists them): tokens {}, identities {}",
                count("tokens"),
                count("identities")
            ))?;
        } else {
            let kind = plain_text(&reach["type"]);
            out.line(&format!("Leaked {kind}: {name}"))?;
            let logins = reach["logins"].as_array();
            if let Some(logins) = logins.filter(|_| kind == "entity") {
                let mut names: Vec<String> = logins.iter().map(plain_text).collect();
                if names.is_empty() {
                    names.push("none".to_owned());
                }
                out.line(&format!("Login names: {}", names.join(", ").escape_debug()))?;
            }
            out.line(&format!("Tokens to revoke: {}", count("tokens")))?;
        }
        out.line(&format!("Leases to revoke: {}", count("leases")))?;
        let secrets = items(reach, "secrets");
        out.line(&format!("Secrets to rotate: {}", secrets.len()))?;
        let row = |secret: &Json| vec![plain_text(&secret["path"]), plain_text(&secret["state"])];
        print_some(session, &["Path", "State"], secrets.iter().map(row))?;
        let hand = self.by_hand.len();
        out.line(&format!("Secrets to rotate manually: {hand}"))?;
        let row = |secret: &Json| vec![plain_text(&secret["path"])];
        print_some(session, &["Path"], self.by_hand.iter().map(row))?;
        for note in &self.notes {
            out.line(&format!("Note: {note}"))?;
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
        session
            .out
            .line(&format!("... and {more} more; --json shows all"))?;
    }
    session.out.line("")
}
