//! Instances of Compute Engine, their groups, and the ancestors of projects.

use super::{Client, escape};
use crate::http::Error;
use crate::not_found;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// Maximum number of pages of a Compute Engine instance group that are searched for one instance.
const PAGES_MAX: usize = 20;

/// A virtual machine.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Instance {
    /// Its numeric id, which a new instance with the same name does not get.
    pub id: String,
    /// Its state, such as `RUNNING`.
    pub status: String,
    /// Its labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    self_link: String,
}

impl Client<'_> {
    fn compute_url(&self, project: &str, components: &[&str]) -> String {
        let components: Vec<String> = components.iter().copied().map(escape).collect();
        let path = format!("compute/v1/projects/{}/{}", escape(project), components.join("/"));
        self.host("compute", &path)
    }

    /// Describes an instance; `None` if it does not exist.
    pub async fn instance(
        &self,
        project: &str,
        zone: &str,
        name: &str,
    ) -> Result<Option<Instance>, Error> {
        let url = self.compute_url(project, &["zones", zone, "instances", name]);
        let answer = self.call(Method::GET, url, None).await?;
        if not_found::in_google(&answer) {
            return Ok(None);
        }
        answer.accepted()?.json().map(Some)
    }

    /// Whether an instance group exists and contains an instance. `place` is `zones` or `regions`, and the name of one.
    pub async fn is_in_group(
        &self,
        project: &str,
        place: [&str; 2],
        group: &str,
        instance: &Instance,
    ) -> Result<bool, Error> {
        let components = [place[0], place[1], "instanceGroups", group, "listInstances"];
        let url = self.compute_url(project, &components);
        let filter = escape(&format!("instance eq {}", instance.self_link));
        let (mut url_of_page, all) = (format!("{url}?filter={filter}"), json!({}));
        for _ in 0..PAGES_MAX {
            let answer = self.query(url_of_page, &all).await?;
            if not_found::in_google(&answer) {
                return Ok(false);
            }
            let page: Json = answer.accepted()?.json()?;
            // The filter is a regular expression.
            let is_it = |item: &Json| item["instance"] == instance.self_link;
            if page["items"].as_array().is_some_and(|items| items.iter().any(is_it)) {
                return Ok(true);
            }
            url_of_page = match page["nextPageToken"].as_str() {
                None | Some("") => return Ok(false),
                Some(next) => format!("{url}?filter={filter}&pageToken={}", escape(next)),
            };
        }
        Err(Error::Malformed { host: "compute".to_owned() })
    }

    /// The type and the id of a project, of its folders and of its organization.
    pub async fn ancestry(&self, project: &str) -> Result<Vec<(String, String)>, Error> {
        let path = format!("projects/{}:getAncestry", escape(project));
        let url = self.url("cloudresourcemanager", &path);
        let answer = self.query(url, &json!({})).await?;
        let found: Json = answer.accepted()?.json()?;
        let pair = |ancestor: &Json| {
            let text = |name: &str| ancestor["resourceId"][name].as_str().map(str::to_owned);
            text("type").zip(text("id"))
        };
        let ancestors = found["ancestor"].as_array();
        let pairs: Option<Vec<_>> = ancestors.and_then(|all| all.iter().map(pair).collect());
        pairs.ok_or_else(|| Error::Malformed { host: "cloudresourcemanager".to_owned() })
    }
}
