//! What a user asks for, checked so that no name can carry a glob or a template into a policy.

use serde::{Deserialize, Serialize};

/// Maximum size in bytes of the name of an application or an environment.
const NAME_BYTES_MAX: usize = 63;
/// Maximum number of environments of an application.
const ENVIRONMENTS_MAX: usize = 32;
/// Other objects of an application have these where an environment has its name.
const RESERVED: [&str; 3] = ["developers", "maintainers", "personal"];
/// Begins the line of the developers' policy that has the input as JSON.
pub(super) const HEADER: &str = "# holdfast app create: ";

/// The flags of `holdfast app create`, or the fields of its form. Empty means the earlier value, or else the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppInput {
    pub name: String,
    /// The path of the KV mount.
    pub mount: String,
    pub env: Vec<String>,
    pub protect: Vec<String>,
    /// `approle`, `kubernetes` or `kubernetes:NAMESPACE`.
    pub service: String,
    /// `github:OWNER/REPOSITORY` or `gitlab:GROUP/PROJECT`.
    pub ci: String,
    /// Lets `ci` take the place of the earlier repository.
    #[serde(skip_serializing)]
    pub replace_ci: bool,
    pub ci_branch: String,
    pub ci_audience: String,
    pub ci_issuer: String,
    /// `MOUNT:GROUP` of a single sign-on provider.
    pub developers_from: String,
    pub maintainers_from: String,
}

/// The name of a flag or form field, and what is wrong with it.
pub type InvalidInput = (&'static str, String);

/// An [`AppInput`] that was checked, and has all its defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppSpec(AppInput);

impl std::ops::Deref for AppSpec {
    type Target = AppInput;

    fn deref(&self) -> &AppInput {
        &self.0
    }
}

fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_".contains(c);
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(is_allowed)
        && text.len() <= NAME_BYTES_MAX
}

/// Whether a text is a path of plain components, such as a mount, a repository or a branch.
fn is_path(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    text.len() <= 255
        && text
            .split('/')
            .all(|part| !["", ".", ".."].contains(&part) && part.chars().all(is_allowed))
}

fn require(input: &'static str, is_valid: bool, text: &str) -> Result<(), InvalidInput> {
    if is_valid { Ok(()) } else { Err((input, text.to_owned())) }
}

const NAME_RULE: &str =
    "must begin with a lower-case letter or digit, and have at most 63 of these, - and _";

impl AppInput {
    /// The name of the policy that has the earlier input.
    pub fn developers(&self) -> Result<String, InvalidInput> {
        require("name", is_name(&self.name), NAME_RULE)?;
        Ok(format!("{}-developers", self.name))
    }

    /// Adds this input to the earlier one. Nothing is taken away, because its objects would stay behind.
    fn added_to(mut self, earlier: &Self) -> Result<Self, InvalidInput> {
        for (input, own, earlier) in [
            ("mount", &mut self.mount, &earlier.mount),
            ("service", &mut self.service, &earlier.service),
            ("developers-from", &mut self.developers_from, &earlier.developers_from),
            ("maintainers-from", &mut self.maintainers_from, &earlier.maintainers_from),
            ("ci-issuer", &mut self.ci_issuer, &earlier.ci_issuer),
        ] {
            if own.is_empty() {
                own.clone_from(earlier);
            }
            let text = format!("is {earlier} for this application, and cannot be changed here");
            require(input, earlier.is_empty() || own == earlier, &text)?;
        }
        for (own, earlier) in [
            (&mut self.ci, &earlier.ci),
            (&mut self.ci_branch, &earlier.ci_branch),
            (&mut self.ci_audience, &earlier.ci_audience),
        ] {
            if own.is_empty() {
                own.clone_from(earlier);
            }
        }
        let is_same =
            earlier.ci.is_empty() || self.ci.split(':').next() == earlier.ci.split(':').next();
        require("ci", is_same, "cannot change the platform of an application")?;
        let text = format!(
            "is {} for this application, which has one repository; --replace-ci moves its access",
            earlier.ci
        );
        require("ci", earlier.ci.is_empty() || self.ci == earlier.ci || self.replace_ci, &text)?;
        self.env.splice(0..0, earlier.env.clone());
        self.protect.extend(earlier.protect.clone());
        Ok(self)
    }
}

impl AppSpec {
    /// Checks an input. `address` is that of the cluster, which is the default audience of CI tokens.
    pub fn new(
        input: AppInput,
        earlier: Option<&Self>,
        address: &str,
    ) -> Result<Self, InvalidInput> {
        input.developers()?;
        let mount = input.mount.trim_matches('/').to_owned();
        let mut it = AppInput { mount, ..input };
        if it.service == "kubernetes" {
            it.service = format!("kubernetes:{}-{{env}}", it.name);
        }
        if let Some(earlier) = earlier {
            it = it.added_to(earlier)?;
        }
        let mut seen = std::collections::BTreeSet::new();
        it.env.retain(|env| seen.insert(env.clone()));
        require("env", !it.env.is_empty(), "is required, for example dev,staging,prod")?;
        require("env", it.env.len() <= ENVIRONMENTS_MAX, "has more than 32 environments")?;
        require("env", it.env.iter().all(|env| is_name(env)), &format!("each {NAME_RULE}"))?;
        let is_free = it.env.iter().all(|env| !RESERVED.contains(&env.as_str()));
        require("env", is_free, "cannot be developers, maintainers or personal")?;
        let are_known = it.protect.iter().all(|env| it.env.contains(env));
        require("protect", are_known, &format!("must be among {}", it.env.join(", ")))?;
        it.protect = it.env.iter().filter(|env| it.protect.contains(env)).cloned().collect();
        set_default(&mut it.mount, "secret");
        let is_engine = !["sys", "auth", "identity", "cubbyhole"]
            .contains(&it.mount.split('/').next().unwrap_or_default());
        require("mount", is_path(&it.mount) && is_engine, "must be the path of a KV engine")?;
        set_default(&mut it.service, "approle");
        let namespace = it.service.strip_prefix("kubernetes:");
        let is_own =
            namespace.is_some_and(|it| it.contains("{env}") && is_name(&it.replace("{env}", "e")));
        let text =
            "must be approle, kubernetes, or kubernetes:NAMESPACE with {env} in the namespace";
        require("service", it.service == "approle" || is_own, text)?;
        for (input, from) in
            [("developers-from", &it.developers_from), ("maintainers-from", &it.maintainers_from)]
        {
            let is_group = |(mount, group): (&str, &str)| {
                is_path(mount) && !group.is_empty() && !group.contains(char::is_control)
            };
            let is_valid = from.is_empty() || from.split_once(':').is_some_and(is_group);
            require(input, is_valid, "must be MOUNT:GROUP, such as oidc:engineering")?;
        }
        check_ci(&mut it, address)?;
        Ok(Self(it))
    }

    /// The input that made a developers' policy, if [`AppSpec::objects`] did.
    #[must_use]
    pub fn of_policy(name: &str, text: &str) -> Option<Self> {
        let json = text.lines().find_map(|line| line.strip_prefix(HEADER))?;
        Self::new(serde_json::from_str(json).ok()?, None, "").ok().filter(|spec| spec.name == name)
    }

    /// The platform and the repository.
    #[must_use]
    pub fn ci(&self) -> Option<(&str, &str)> {
        self.ci.split_once(':')
    }
}

fn set_default(value: &mut String, default: &str) {
    if value.is_empty() {
        default.clone_into(value);
    }
}

fn check_ci(it: &mut AppInput, address: &str) -> Result<(), InvalidInput> {
    if it.ci.is_empty() {
        let is_unused =
            [&it.ci_branch, &it.ci_audience, &it.ci_issuer].iter().all(|it| it.is_empty());
        return require("ci", is_unused, "is required for the other CI settings");
    }
    let is_repository = match it.ci.split_once(':') {
        Some(("github", path)) => is_path(path) && path.matches('/').count() == 1,
        Some(("gitlab", path)) => is_path(path) && path.contains('/'),
        _ => false,
    };
    require("ci", is_repository, "must be github:OWNER/REPOSITORY or gitlab:GROUP/PROJECT")?;
    set_default(&mut it.ci_branch, "main");
    require("ci-branch", is_path(&it.ci_branch), "must be the name of one branch")?;
    set_default(&mut it.ci_audience, address.trim_end_matches('/'));
    let is_word = |text: &str| text.chars().all(|c| c.is_ascii_graphic() && c != ',');
    let is_audience = !it.ci_audience.is_empty() && is_word(&it.ci_audience);
    require(
        "ci-audience",
        is_audience,
        "must be one value without spaces, such as the cluster's URL",
    )?;
    let is_url = it.ci_issuer.is_empty() || is_word(&it.ci_issuer) && it.ci_issuer.contains("://");
    require("ci-issuer", is_url, "must be a URL")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn spec(input: serde_json::Value, earlier: Option<&AppSpec>) -> Result<AppSpec, &'static str> {
        let mut all = json!({ "name": "shop", "env": ["dev", "prod"] });
        all.as_object_mut().unwrap().extend(input.as_object().unwrap().clone());
        AppSpec::new(serde_json::from_value(all).unwrap(), earlier, "https://h").map_err(|it| it.0)
    }

    #[test]
    fn no_name_carries_a_glob_a_template_or_a_quote() {
        for bad in
            ["*", "a+", "+", "a/b", "{{identity.entity.id}}", "a\"", "a\n", "A", "-a", "", ".."]
        {
            assert_eq!(spec(json!({ "name": bad }), None), Err("name"), "{bad}");
            assert_eq!(spec(json!({ "env": [bad] }), None), Err("env"), "{bad}");
        }
        for (field, bad) in [
            ("mount", "a/*"),
            ("mount", "sys"),
            ("ci", "github:acme/*"),
            ("ci", "github:acme"),
            ("ci", "jenkins:a/b"),
            ("service", "kubernetes:*{env}"),
            ("service", "kubernetes:shared"),
        ] {
            assert_eq!(spec(json!({ field: bad }), None), Err(field), "{bad}");
        }
        assert_eq!(spec(json!({ "env": ["maintainers"] }), None), Err("env"));
        assert_eq!(spec(json!({ "protect": ["prd"] }), None), Err("protect"));
    }

    #[test]
    fn later_run_takes_nothing_away() {
        let first = spec(json!({ "protect": ["prod"], "ci": "github:acme/shop" }), None).unwrap();
        let policy = first.objects().pop().unwrap();
        let read = AppSpec::of_policy("shop", policy.fields["policy"].as_str().unwrap()).unwrap();
        assert_eq!(read, first);
        let later = spec(json!({ "env": ["qa", "dev"] }), Some(&read)).unwrap();
        assert_eq!(later.env, ["dev", "prod", "qa"]);
        let moved = |replace| json!({ "ci": "github:acme/other", "replace_ci": replace });
        assert_eq!(spec(moved(false), Some(&read)), Err("ci"));
        assert_eq!(spec(moved(true), Some(&read)).unwrap().ci, "github:acme/other");
        assert_eq!((&later.protect, &later.ci), (&first.protect, &first.ci));
        assert_eq!(spec(json!({ "mount": "other" }), Some(&read)), Err("mount"));
    }
}
