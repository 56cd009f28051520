//! Generates three policies around a few paths, and requests to those paths.

use super::{Caller, Choices, Decision, REQUESTS, pick};
use fastrand::Rng;
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// The components of paths, and the templates that have these values for the entity.
const COMPONENTS: [(&str, &str); 3] = [
    ("a", "{{identity.entity.name}}"),
    ("b", "{{identity.entity.metadata.team}}"),
    ("ab", "{{identity.groups.names.g.metadata.unit}}"),
];
const CAPABILITIES: [&str; 7] = ["create", "read", "update", "patch", "delete", "list", "sudo"];

/// The routes below one path.
#[derive(Deserialize)]
pub(super) struct PolicyArea {
    prefix: String,
    /// The prefix below which DELETE leaves nothing, if it is another one.
    erase: Option<String>,
    depth: usize,
    methods: Vec<String>,
    /// The body that creates an object.
    object: Value,
    constraints: Choices,
    query: Choices,
    body: Choices,
}

struct GeneratedRule {
    policy: usize,
    pattern: String,
    settings: Map<String, Value>,
}

impl PolicyArea {
    /// `holders` have the policies without and with an entity.
    pub(super) async fn decide(
        &self,
        rng: &mut Rng,
        root: &Caller,
        holders: &[Caller; 2],
    ) -> Vec<Decision> {
        let paths = [(); 2].map(|()| self.path(rng));
        let rules = self.rules(rng, &paths);
        for policy in 0..3 {
            let own = rules.iter().filter(|rule| rule.policy == policy);
            let text: Vec<String> = own.map(GeneratedRule::text).collect();
            let body = json!({ "policy": format!("path \"unused\" {{ policy = \"read\" }}\n{}", text.join("\n")) });
            root.prepare("POST", &format!("sys/policies/acl/p{policy}"), Some(body)).await;
        }
        for path in &paths {
            self.reset(root, path, rng.bool()).await;
        }
        let mut decisions = Vec::new();
        for _ in 0..REQUESTS {
            let (method, object) = (pick(rng, &self.methods).as_str(), pick(rng, &paths));
            let mut path = object.as_str();
            if method == "LIST" && (self.depth == 1 || rng.bool()) {
                path = path.rsplit_once('/').expect("a prefix").0;
            }
            let (target, body) = self.request(rng, method, path);
            let has_entity = rng.u8(..5) > 0;
            let mut caller = holders[usize::from(has_entity)].clone();
            let wrap = *pick(rng, &["", "", "", "", "10", "60", "2m", "1h"]);
            if !wrap.is_empty() {
                caller.0 = caller.0.map(|side| side.with_header("X-Vault-Wrap-TTL", wrap));
            }
            let [vault, ours] =
                caller.send(method, &target, body.clone()).await.map(|one| one.status);
            assert!(!ours.is_server_error(), "{method} {target}: {ours}");
            // Whether the object exists decides between `create` and `update`.
            if vault.is_success() != ours.is_success() {
                self.reset(root, object, true).await;
            }
            decisions.push(Decision {
                granted: [vault, ours].map(|status| (status != 403).then_some(Value::Null)),
                description: format!(
                    "{method} {target} {} wrap={wrap} ({vault}/{ours}) under {}",
                    body.unwrap_or_default(),
                    describe(&rules, path, method == "LIST", has_entity)
                ),
            });
        }
        decisions
    }

    fn path(&self, rng: &mut Rng) -> String {
        let components: Vec<&str> =
            (0..rng.usize(1..=self.depth)).map(|_| pick(rng, &COMPONENTS).0).collect();
        format!("{}/{}", self.prefix, components.join("/"))
    }

    async fn reset(&self, root: &Caller, path: &str, exists: bool) {
        let whole = path.replacen(&self.prefix, self.erase.as_ref().unwrap_or(&self.prefix), 1);
        root.prepare("DELETE", &whole, None).await;
        if exists {
            root.prepare("POST", path, Some(self.object.clone())).await;
        }
    }

    fn request(&self, rng: &mut Rng, method: &str, path: &str) -> (String, Option<Value>) {
        if matches!(method, "POST" | "PUT" | "PATCH") {
            return (path.to_owned(), Some(self.body.draw(rng).into()));
        }
        let pair = |(name, value): (String, Value)| {
            format!("{name}={}", value.as_str().expect("a string"))
        };
        let query: Vec<String> = self.query.draw(rng).into_iter().map(pair).collect();
        let slash = if method == "LIST" && rng.bool() { "/" } else { "" };
        (format!("{path}{slash}?{}", query.join("&")), None)
    }

    fn rules(&self, rng: &mut Rng, paths: &[String]) -> Vec<GeneratedRule> {
        let mut rules: Vec<GeneratedRule> = Vec::new();
        for _ in 0..rng.u8(3..9) {
            let path = pick(rng, paths);
            let pattern = match rules.last() {
                Some(last) if rng.u8(..4) == 0 => last.pattern.clone(),
                _ => pattern_near(rng, path),
            };
            let mut settings = if rng.bool() { self.constraints.draw(rng) } else { Map::new() };
            if rng.u8(..8) == 0 {
                let limit = pick(rng, &["min_wrapping_ttl", "max_wrapping_ttl"]);
                settings.insert((*limit).to_owned(), json!(pick(rng, &["30s", "1m", "120"])));
            }
            let mut granted: Vec<&str> =
                CAPABILITIES.into_iter().filter(|_| rng.u8(..5) > 0).collect();
            granted.extend((rng.u8(..8) == 0).then_some("deny"));
            settings.insert("capabilities".to_owned(), granted.into());
            rules.push(GeneratedRule { policy: rng.usize(..3), pattern, settings });
        }
        rules
    }
}

fn pattern_near(rng: &mut Rng, path: &str) -> String {
    let mut parts: Vec<&str> = path.split('/').collect();
    let mut ends = ["", "", "", "", "*", "*", "/", "/*", "/+"];
    if rng.bool() {
        parts.truncate(parts.len().saturating_sub(rng.usize(1..3)));
        ends[1..4].copy_from_slice(&["/*", "/+", "/a*"]);
    }
    for part in &mut parts {
        let template = COMPONENTS.iter().find(|(value, _)| value == part);
        match (rng.u8(..5), template) {
            (0, _) => *part = "+",
            (1, Some((_, template))) => *part = template,
            _ => {}
        }
    }
    if parts.is_empty() {
        return "*".to_owned();
    }
    format!("{}{}", parts.join("/"), pick(rng, &ends)).replace("+*", "+/*")
}

impl GeneratedRule {
    fn text(&self) -> String {
        let setting =
            |(name, value): (&String, &Value)| format!("{name} = {value}").replace("\":", "\" = ");
        let settings: Vec<String> = self.settings.iter().map(setting).collect();
        format!("path {:?} {{ {} }}", self.pattern, settings.join(" "))
    }

    fn matches(&self, path: &str) -> bool {
        let fill = |text: String, (value, template): &(&str, &str)| text.replace(template, value);
        let pattern = COMPONENTS.iter().fold(self.pattern.clone(), fill);
        let mut components = path.split('/');
        let fits = pattern.split('/').all(|part| {
            components.next().is_some_and(|component| match part.strip_suffix('*') {
                Some(start) => component.starts_with(start),
                None => part == "+" || part == component,
            })
        });
        fits && (pattern.ends_with('*') || components.next().is_none())
    }
}

/// The rules that match a request, and in angle brackets the situations for which a difference is listed.
fn describe(rules: &[GeneratedRule], path: &str, is_list: bool, has_entity: bool) -> String {
    let (resolved, unresolved): (Vec<_>, Vec<_>) =
        rules.iter().partition(|rule| has_entity || !rule.pattern.contains("{{"));
    let (plain, mut folder): (Vec<&GeneratedRule>, Vec<_>) =
        resolved.into_iter().partition(|rule| rule.matches(path));
    folder.retain(|rule| is_list && rule.matches(&format!("{path}/")));
    let mut parts: Vec<String> = plain.iter().chain(&folder).map(|rule| rule.text()).collect();
    if !plain.is_empty() && folder.iter().any(|rule| !rule.pattern.ends_with('+')) {
        parts.push("<rules with and without the slash>".to_owned());
    }
    if unresolved.iter().any(|rule| rule.text().contains("\"deny\"")) {
        parts.push("<denial without a value>".to_owned());
    }
    parts.join(" ")
}
