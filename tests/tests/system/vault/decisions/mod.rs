//! Compares what Vault and Holdfast allow restricted tokens under generated policies and roles.
//!
//! `HOLDFAST_SEEDS=0..2500` selects the seeds. Each makes one set of policies or one role from
//! `choices.toml`, and [`REQUESTS`] requests.

mod policies;
mod roles;

use super::differences::listed_decisions;
use super::plan::matches;
use super::server::{Vault, is_isolated};
use fastrand::Rng;
use holdfast_tests::{Cluster, Http, Response, client_program};
use rcgen::KeyPair;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

const REQUESTS: usize = 20;
const SAMPLE: &str = "0..108";
const LOGS: &str = "../target/xtask-logs";

#[derive(Deserialize)]
struct Generators {
    setup: Vec<(String, Value)>,
    policy: Vec<policies::PolicyArea>,
    role: Vec<roles::RoleKind>,
}

/// The possible values of fields. `"-"` leaves a field out.
#[derive(Deserialize)]
struct Choices(BTreeMap<String, Vec<Value>>);

impl Choices {
    fn draw(&self, rng: &mut Rng) -> Map<String, Value> {
        let drawn = self.0.iter().map(|(name, values)| (name.clone(), pick(rng, values).clone()));
        drawn.filter(|(_, value)| value != "-").collect()
    }
}

fn pick<'a, T>(rng: &mut Rng, items: &'a [T]) -> &'a T {
    &items[rng.usize(..items.len())]
}

/// The same caller in Vault and in Holdfast.
#[derive(Clone)]
struct Caller([Http; 2]);

impl Caller {
    async fn send(&self, method: &str, path: &str, body: Option<Value>) -> [Response; 2] {
        let [vault, ours] = &self.0;
        tokio::join!(vault.send(method, path, body.clone()), ours.send(method, path, body)).into()
    }

    async fn prepare(&self, method: &str, path: &str, body: Option<Value>) -> [Response; 2] {
        let responses = self.send(method, path, body).await;
        for response in &responses {
            assert!(response.status.is_success(), "{path}: {}", response.text);
        }
        responses
    }

    async fn token(&self, policies: &[&str], alias: &str) -> Self {
        let body = json!({ "policies": policies, "entity_alias": alias });
        let made = self.prepare("POST", "auth/token/create/caller", Some(body)).await;
        Self([0, 1].map(|side| {
            let token = made[side].body["auth"]["client_token"].as_str();
            self.0[side].with_token(token.expect("a token"))
        }))
    }
}

/// One request to both servers.
struct Decision {
    /// What Vault and Holdfast granted; `None` for a refusal.
    granted: [Option<Value>; 2],
    description: String,
}

#[derive(Debug, Default)]
struct Counts {
    allowed: usize,
    refused: usize,
    only_holdfast: usize,
    only_vault: usize,
    other_grant: usize,
}

impl Counts {
    /// Returns what Holdfast does, if that is not what Vault does.
    fn add(&mut self, granted: &[Option<Value>; 2]) -> Option<String> {
        let (count, difference) = match granted {
            [None, None] => (&mut self.refused, None),
            [None, Some(_)] => (&mut self.only_holdfast, Some("allows".to_owned())),
            [Some(_), None] => (&mut self.only_vault, Some("refuses".to_owned())),
            [Some(vault), Some(ours)] if vault == ours => (&mut self.allowed, None),
            [Some(vault), Some(ours)] => {
                (&mut self.other_grant, Some(format!("grants {ours} for {vault}")))
            }
        };
        *count += 1;
        difference
    }
}

async fn set_up(root: &Caller, generators: &Generators, key: &KeyPair) {
    for (path, body) in &generators.setup {
        root.prepare("POST", path, Some(body.clone())).await;
    }
    let keys = json!({ "jwt_validation_pubkeys": [key.public_key_pem()], "jwt_supported_algs": ["EdDSA"] });
    root.prepare("POST", "auth/jwt/config", Some(keys)).await;
    for side in &root.0 {
        let entity = side.get("identity/entity/name/a").await.body["data"]["id"].take();
        let mount = side.get("sys/auth").await.body["data"]["token/"]["accessor"].take();
        let alias = json!({ "name": "a", "canonical_id": entity, "mount_accessor": mount });
        side.post("identity/entity-alias", alias).await.expect(200);
        // The third policy comes from a group.
        let group = json!({ "name": "g", "member_entity_ids": [entity], "metadata": { "unit": "ab" }, "policies": ["p2"] });
        side.post("identity/group", group).await.expect(200);
    }
}

#[tokio::test]
async fn restricted_tokens_are_allowed_what_vault_allows() {
    let Some(programs) = client_program("HOLDFAST_VAULT").filter(|_| is_isolated()) else {
        return;
    };
    let seeds = std::env::var("HOLDFAST_SEEDS").unwrap_or_else(|_| SAMPLE.to_owned());
    let (first, end) = seeds.split_once("..").expect("HOLDFAST_SEEDS is FIRST..END");
    let [first, end] = [first, end].map(|seed| seed.parse::<usize>().expect("a seed"));
    let text = std::fs::read_to_string("tests/system/vault/decisions/choices.toml").unwrap();
    let generators: Generators = toml::from_str(&text).unwrap();
    let (vault, cluster) = tokio::join!(Vault::start(&programs), Cluster::ready_for_load(1));
    let root = Caller([vault.root.clone(), cluster.root(1)]);
    let key = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
    set_up(&root, &generators, &key).await;
    let holders = [root.token(&["p0", "p1", "p2"], "").await, root.token(&["p0", "p1"], "a").await];
    let applicant = root.token(&["applicant", "dev"], "a").await;

    let (listed, mut unlisted) = (listed_decisions(), Vec::new());
    let mut counts: BTreeMap<&str, Counts> = BTreeMap::new();
    for seed in first..end {
        let rng = &mut Rng::with_seed(seed as u64);
        let (name, decisions) = if seed % 3 == 0 {
            let kind = &generators.role[seed / 3 % generators.role.len()];
            (kind.name.as_str(), kind.decide(rng, &root, &applicant, &key).await)
        } else {
            let area = pick(rng, &generators.policy);
            ("policy", area.decide(rng, &root, &holders).await)
        };
        for Decision { granted, description } in decisions {
            if let Some(difference) = counts.entry(name).or_default().add(&granted) {
                let line = format!("{name} {difference} {description}");
                if !listed.iter().any(|pattern| matches(pattern, &line)) {
                    unlisted.push(format!("seed {seed}: {line}"));
                }
            }
        }
    }
    let summary = format!("seeds {seeds}: {counts:#?}\n");
    std::fs::create_dir_all(LOGS).unwrap();
    std::fs::write(format!("{LOGS}/vault-decisions.log"), &summary).unwrap();
    assert!(
        unlisted.is_empty(),
        "{}\n{summary}{} decisions differ. Correct them, or add them to docs/reference/vault-differences.toml.",
        unlisted.join("\n"),
        unlisted.len()
    );
    // A generator whose requests are nearly all refused, or all allowed, tests little.
    let is_mixed = |one: &Counts| 6 * one.allowed.min(one.refused) > one.allowed + one.refused;
    assert!(end - first < 100 || counts.values().all(is_mixed), "{summary}");
}
