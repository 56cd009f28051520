//! Azure Resource Manager: resources, and the managed identities that they have.

use super::{Client, escape, text};
use crate::http::Error;
use crate::not_found;
use reqwest::Method;
use serde_json::Value as Json;

/// Maximum size of an Azure resource ID in bytes.
const ID_BYTES_MAX: usize = 512;
/// Maximum size in bytes of the description of an Azure resource provider.
const PROVIDER_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum number of pages per listing of the managed identities in an Azure resource group.
const PAGES_MAX: usize = 100;

const MACHINES: [&str; 2] = ["Microsoft.Compute", "virtualMachines"];
const SCALE_SETS: [&str; 2] = ["Microsoft.Compute", "virtualMachineScaleSets"];
const IDENTITIES: [&str; 2] = ["Microsoft.ManagedIdentity", "userAssignedIdentities"];
/// The components of an ID without child resources.
const TOP_LEVEL: usize = 8;

/// `/subscriptions/ID/resourceGroups/GROUP/providers/PROVIDER/TYPE/NAME`, and a type and a name for each level of child
/// resources. Azure ignores the case of all components.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceId(Vec<String>);

/// What Resource Manager says about a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// Its region.
    pub location: String,
    /// The object IDs of its managed identities.
    pub principals: Vec<String>,
    /// For a virtual machine, its scale set with flexible orchestration.
    pub scale_set: Option<ResourceId>,
}

/// Whether a text stays one component of a URL.
fn is_component(text: &str) -> bool {
    !matches!(text, "" | "." | "..") && !text.contains(|c: char| c == '/' || c.is_control())
}

fn are_same(one: &[String], other: &[impl AsRef<str>]) -> bool {
    let mut pairs = one.iter().zip(other);
    one.len() == other.len() && pairs.all(|(one, other)| one.eq_ignore_ascii_case(other.as_ref()))
}

impl ResourceId {
    /// `None` for a text of any other form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if text.len() > ID_BYTES_MAX {
            return None;
        }
        let components: Vec<&str> = text.strip_prefix('/')?.split('/').collect();
        let mut words =
            components.iter().step_by(2).zip(["subscriptions", "resourceGroups", "providers"]);
        let is_valid = components.len() >= TOP_LEVEL
            && components.len().is_multiple_of(2)
            && components.iter().all(|component| is_component(component))
            && words.all(|(found, word)| found.eq_ignore_ascii_case(word));
        is_valid.then(|| Self(components.iter().map(|&component| component.to_owned()).collect()))
    }

    /// The ID of its subscription.
    #[must_use]
    pub fn subscription(&self) -> &str {
        &self.0[1]
    }

    /// Its resource group.
    #[must_use]
    pub fn group(&self) -> &str {
        &self.0[3]
    }

    /// The name of the virtual machine that it is.
    #[must_use]
    pub fn machine(&self) -> Option<&str> {
        self.name_among(MACHINES)
    }

    /// The name of the scale set that it is, or of which it is a uniform instance.
    #[must_use]
    pub fn scale_set(&self) -> Option<&str> {
        self.name_among(SCALE_SETS)
    }

    /// Whether it is a user-assigned managed identity.
    #[must_use]
    pub fn is_identity(&self) -> bool {
        self.name_among(IDENTITIES).is_some()
    }

    /// The top-level resource that it is, or is a child of.
    #[must_use]
    pub fn top_level(&self) -> Self {
        Self(self.0[..TOP_LEVEL].to_vec())
    }

    /// Whether it is the other resource, or a child of it.
    #[must_use]
    pub fn is_within(&self, other: &Self) -> bool {
        let start = self.0.get(..other.0.len());
        start.is_some_and(|start| are_same(start, &other.0))
    }

    fn name_among(&self, kind: [&str; 2]) -> Option<&str> {
        are_same(&self.0[5..7], &kind).then_some(self.0[7].as_str())
    }

    /// Its type within the provider, such as `sites/slots`.
    fn kind(&self) -> String {
        self.0[6..].iter().step_by(2).map(String::as_str).collect::<Vec<_>>().join("/")
    }

    fn path(&self) -> String {
        let components: Vec<String> = self.0.iter().map(|component| escape(component)).collect();
        format!("/{}", components.join("/"))
    }
}

impl Client<'_> {
    /// A resource; `None` if it does not exist.
    pub async fn resource(&self, id: &ResourceId) -> Result<Option<Resource>, Error> {
        let Some(version) = self.api_version(id).await? else {
            return Ok(None);
        };
        let path = format!("{}?api-version={}", id.path(), escape(&version));
        let answer = self.call(Method::GET, &path, None).await?;
        if not_found::in_azure(&answer) {
            return Ok(None);
        }
        let found: Json = answer.accepted()?.json()?;
        let identity = &found["identity"];
        let assigned = identity["userAssignedIdentities"].as_object();
        let all = assigned.into_iter().flat_map(serde_json::Map::values).chain([identity]);
        let principals = all.filter_map(|identity| identity["principalId"].as_str());
        let scale_set = text(&found["properties"]["virtualMachineScaleSet"], "id");
        Ok(Some(Resource {
            // Some providers return the display name, such as `West Europe`.
            location: text(&found, "location").replace(' ', ""),
            principals: principals.map(str::to_owned).collect(),
            scale_set: ResourceId::parse(&scale_set),
        }))
    }

    /// Each type of resource has its own versions. `None` if the type does not exist.
    async fn api_version(&self, id: &ResourceId) -> Result<Option<String>, Error> {
        if id.machine().or(id.scale_set()).is_some() {
            return Ok(Some("2023-09-01".to_owned()));
        }
        let (subscription, provider) = (escape(id.subscription()), escape(&id.0[5]));
        let path =
            format!("/subscriptions/{subscription}/providers/{provider}?api-version=2021-04-01");
        let request = self.request(Method::GET, &path);
        let answer = self.send(request.answer_bytes_max(PROVIDER_BYTES_MAX)).await?;
        if not_found::in_azure(&answer) {
            return Ok(None);
        }
        let provider: Json = answer.accepted()?.json()?;
        let kind = id.kind();
        let mut types = provider["resourceTypes"].as_array().into_iter().flatten();
        let found = types.find(|known| text(known, "resourceType").eq_ignore_ascii_case(&kind));
        let versions = found
            .and_then(|found| found["apiVersions"].as_array())
            .into_iter()
            .flatten()
            .filter_map(Json::as_str);
        // Versions are dates.
        let best = versions.max_by_key(|version| (!version.contains("preview"), *version));
        Ok(best.map(str::to_owned))
    }

    /// Whether a resource group contains the user-assigned managed identity with this object ID.
    pub async fn has_identity(
        &self,
        subscription: &str,
        group: &str,
        principal: &str,
    ) -> Result<bool, Error> {
        if !is_component(subscription) || !is_component(group) {
            return Ok(false);
        }
        let (subscription, group, kind) =
            (escape(subscription), escape(group), IDENTITIES.join("/"));
        let mut next = format!(
            "/subscriptions/{subscription}/resourceGroups/{group}/providers/{kind}?api-version=2023-01-31"
        );
        for _ in 0..PAGES_MAX {
            let answer = self.call(Method::GET, &next, None).await?;
            if not_found::in_azure(&answer) {
                return Ok(false);
            }
            let page: Json = answer.accepted()?.json()?;
            let all = page["value"].as_array().ok_or_else(|| self.malformed())?;
            if all.iter().any(|one| one["properties"]["principalId"] == principal) {
                return Ok(true);
            }
            match self.next_page(&page)? {
                Some(path) => next = path,
                None => return Ok(false),
            }
        }
        Err(self.malformed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SITES: &str = "/subscriptions/sub/resourceGroups/web/providers/Microsoft.Web/sites";

    fn site(rest: &str) -> Option<ResourceId> {
        ResourceId::parse(&format!("{SITES}{rest}"))
    }

    #[test]
    fn id_has_the_path_of_exactly_one_resource() {
        for rest in ["", "/", "/..", "/a/slots", "/a/../b", "/a/", "/a\n"] {
            assert_eq!(site(rest), None, "{rest}");
        }
        assert_eq!(ResourceId::parse("/a/b/c/d/e/f/g/h"), None);
        let odd = site("/a?b#%2e").unwrap();
        assert_eq!(odd.path(), format!("{SITES}/a%3Fb%23%252e"));
    }

    #[test]
    fn ids_are_compared_by_whole_components_without_case() {
        let (app, slot) = (site("/app").unwrap(), site("/APP/slots/a").unwrap());
        assert!(slot.is_within(&app) && !app.is_within(&slot));
        assert!(!site("/app-2").unwrap().is_within(&app));
        assert_eq!(slot.kind(), "sites/slots");
    }
}
