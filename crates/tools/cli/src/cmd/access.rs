//! `holdfast access`: who has access to a path.

use crate::failure::Failure;
use crate::output::{one_line, plain_text};
use crate::response::{data_of, elements, list};
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use serde_json::Value as Json;

/// Show who has access to a path, and through which policies.
///
/// Lists the entities, groups and tokens that have these policies, and the auth method users and
/// roles that can log in with them. Requires `sudo`, and `list` and `read` on the users and roles.
/// If the result is incomplete, the output ends with the reason.
#[derive(Args)]
pub(crate) struct Access {
    /// API path, such as secret/data/app.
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
        out.table(&["Policy", "Capabilities", "Rule"], &policies)?;
        for (name, headings, fields) in [
            ("logins", &["User or role", "Type", "Path", "Policies"][..], "name type path"),
            ("identities", &["Identity", "Type", "Policies"], "name type"),
            ("tokens", &["Token", "Accessor", "Policies"], "display_name accessor"),
        ] {
            let row = |one: &Json| {
                let cells = fields.split(' ').map(|field| plain_text(&one[field]));
                cells.chain([list(&one["policies"])]).collect()
            };
            let rows: Vec<_> = items(name).iter().map(row).collect();
            if !rows.is_empty() || name == "tokens" {
                out.line("")?;
                out.table(headings, &rows)?;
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
