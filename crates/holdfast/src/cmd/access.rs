//! `holdfast access`: who has access to a path.

use super::policy::list;
use crate::failure::Failure;
use crate::output::{one_line, plain_text};
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use serde_json::Value as Json;

/// Show which policies grant what on a path, and who has these policies. Requires sudo.
///
/// It lists entities, groups and tokens, and the users and roles of auth methods that can log in with the policies. For users
/// and roles, your token must be able to list and read them. The output ends with what is missing, if anything is.
#[derive(Args)]
pub(crate) struct Access {
    /// The path, such as secret/data/app.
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
        let data = Json::Object(response.data().cloned().unwrap_or_default());
        let items = |name: &str| data[name].as_array().cloned().unwrap_or_default();
        let rules = |policy: &Json| {
            let rules = policy["rules"].as_array().into_iter().flatten();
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
        let login = |login: &Json| {
            let mut row: Vec<String> = ["name", "type", "path"]
                .map(|name| plain_text(&login[name]))
                .into();
            row.push(list(&login["policies"]));
            row
        };
        let logins: Vec<_> = items("logins").iter().map(login).collect();
        if !logins.is_empty() {
            out.line("")?;
            out.table(&["User or role", "Type", "Path", "Policies"], &logins)?;
        }
        let identity = |identity: &Json| {
            let name = plain_text(&identity["name"]);
            let kind = plain_text(&identity["type"]);
            vec![name, kind, list(&identity["policies"])]
        };
        let identities: Vec<_> = items("identities").iter().map(identity).collect();
        if !identities.is_empty() {
            out.line("")?;
            out.table(&["Identity", "Type", "Policies"], &identities)?;
        }
        let token = |token: &Json| {
            let name = plain_text(&token["display_name"]);
            let accessor = plain_text(&token["accessor"]);
            vec![name, accessor, list(&token["policies"])]
        };
        let tokens: Vec<_> = items("tokens").iter().map(token).collect();
        out.line("")?;
        out.table(&["Token", "Accessor", "Policies"], &tokens)?;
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
