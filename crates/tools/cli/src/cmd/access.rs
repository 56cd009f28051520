//! `holdfast access`: who has access to a path.

use crate::failure::Failure;
use crate::output::{one_line, plain_text};
use crate::response::{data_of, elements, list};
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use serde_json::{Value as Json, json};

/// Show who has access to a path, and through which policies.
///
/// Lists the people, groups and tokens that have these policies, also through groups, and the auth
/// method users and roles that can log in with them. Requires `sudo`, and `list` and `read` on the users and roles.
/// If the result is incomplete, the output ends with the reason.
#[derive(Args)]
pub(crate) struct Access {
    /// API path, or the path of a secret, such as secret/app.
    path: String,
}

impl Access {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let path = format!("sys/access/{}", self.path.trim_start_matches('/'));
        let response = session.call(Request::get(&path)).await?;
        let out = session.out;
        if out.is_json() {
            return out.body(response.body.as_ref());
        }
        let data = data_of(&response);
        let items = |name: &str| elements(&data[name]);
        let rules = |policy: &Json| {
            let rules = elements(&policy["rules"]).iter();
            let rule =
                |rule: &Json| format!("{} (line {})", plain_text(&rule["path"]), rule["line"]);
            rules.map(rule).collect::<Vec<_>>().join(", ")
        };
        let policy = |policy: &Json| {
            let capabilities = list(&policy["capabilities"]);
            vec![plain_text(&policy["policy"]), capabilities, rules(policy)]
        };
        let policies: Vec<_> = items("policies").iter().map(policy).collect();
        out.line(&one_line(&format!("Access to {}", plain_text(&data["path"]))))?;
        out.line("")?;
        out.table(&["Policy", "Capabilities", "Rule"], &policies)?;
        for (name, headings, fields) in [
            ("identities", &["Person or group", "Type", "Through groups"][..], "name type groups"),
            ("logins", &["User or role", "Type", "Path"], "name type path"),
            ("tokens", &["Token", "Entity", "Accessor"], "display_name entity_name accessor"),
        ] {
            let row = |one: &Json| {
                let cell = |field| match (field, &one[field]) {
                    ("name", name) => plain_text(one.get("entity_name").unwrap_or(name)),
                    (_, Json::String(text)) => text.clone(),
                    (_, names) => list(names),
                };
                fields.split(' ').chain(["capabilities", "policies"]).map(cell).collect()
            };
            let has_access = |one: &&Json| one["capabilities"] != json!(["deny"]);
            let rows: Vec<_> = items(name).iter().filter(has_access).map(row).collect();
            if !rows.is_empty() || name == "tokens" {
                out.line("")?;
                out.table(&[headings, &["Capabilities", "Policies"]].concat(), &rows)?;
            }
        }
        let mut gaps: Vec<String> = items("gaps").iter().map(plain_text).collect();
        if data["logins"].is_null() {
            gaps.push("this server is too old to list users and roles".to_owned());
        }
        if data["complete"] == false && data["gaps"].is_null() {
            gaps.push("not everything was examined".to_owned());
        }
        for gap in gaps {
            out.line(&format!("\nThis list is incomplete: {}.", one_line(&gap)))?;
        }
        Ok(())
    }
}
