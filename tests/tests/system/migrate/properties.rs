//! With random configurations: nobody may do more in Holdfast than in Vault, and migrating A and then B equals migrating B.
//!
//! `HOLDFAST_MIGRATE_SEEDS=0..200` selects the seeds.

use super::source::Move;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use holdfast_tests::{Cluster, Http, eventually};
use rcgen::{KeyPair, SigningKey as _};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};

const REQUESTS: &str = include_str!("properties.txt");

struct Generator {
    random: fastrand::Rng,
    values: BTreeMap<String, Vec<String>>,
    /// JWTs by their claims.
    logins: BTreeMap<String, String>,
}

impl Generator {
    fn new(seed: u64) -> Self {
        let lines = REQUESTS.lines().filter(|line| line.starts_with('$'));
        let mut values = BTreeMap::<_, Vec<String>>::new();
        for (name, list) in lines.filter_map(|line| line.split_once(" = ")) {
            values.insert(name.to_owned(), list.split('|').map(str::to_owned).collect());
        }
        let key = KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("a key");
        let (mut random, mut logins) = (fastrand::Rng::with_seed(seed), BTreeMap::new());
        for user in values["$user"].iter().cycle().take(12) {
            let team = random.choice(&values["$team"]).expect("a team");
            let who = format!(r#""sub":"{user}","groups":["{team}"]"#);
            let claims = BASE64.encode(format!(r#"{{{who},"aud":"v","nbf":1,"exp":4000000000}}"#));
            let text = format!("{}.{claims}", BASE64.encode(r#"{"alg":"EdDSA"}"#));
            let signature = BASE64.encode(key.sign(text.as_bytes()).expect("a signature"));
            logins.insert(who, format!("{text}.{signature}"));
        }
        values.insert("$key".into(), vec![json!(key.public_key_pem()).to_string()]);
        values.insert("$jwt".into(), logins.values().cloned().collect());
        Self { random, values, logins }
    }

    /// Sends the requests of a paragraph, and keeps the IDs and tokens that they return.
    async fn send(&mut self, vault: &Http, paragraph: &str) {
        let mut text = paragraph.replace("$auth", ["a", "b"][self.random.usize(..2)]);
        while let Some((start, end)) = text.find('<').zip(text.find('>')) {
            let choices: Vec<_> = text[start + 1..end].split('|').map(String::from).collect();
            text.replace_range(start..=end, &self.random.choice(choices).expect("a choice"));
        }
        for line in text.lines().filter(|line| !line.starts_with(['#', '$'])) {
            let mut line = line.to_owned();
            for (name, values) in &self.values {
                while line.contains(name) {
                    line = line.replacen(name, self.random.choice(values).expect("a value"), 1);
                }
            }
            let words: Vec<&str> = line.splitn(3, ' ').collect();
            let body = words.get(2).map(|body| body.parse().expect("JSON"));
            let mut answer = vault.send(words[0], words[1], body).await.body;
            if let Some(id) = answer["data"]["migration_id"].as_str() {
                let path = format!("sys/remount/status/{id}");
                let has_ended = || async { !vault.get(&path).await.text.contains("in-progress") };
                eventually("the remount", has_ended).await;
            } else if line.starts_with("POST sys/auth/") {
                answer = vault.get(words[1]).await.body;
            }
            for (name, value) in [
                (words[1].replace("identity/", "$"), &answer["data"]["id"]),
                ("$entity".into(), &answer["auth"]["entity_id"]),
                ("$token".into(), &answer["auth"]["client_token"]),
                ("$method".into(), &answer["data"]["method_id"]),
                ("$accessor".into(), &answer["data"]["accessor"]),
            ] {
                if let Some(value) = value.as_str().filter(|value| !value.is_empty()) {
                    self.values.entry(name).or_default().push(value.to_owned());
                }
            }
        }
    }

    /// What the tokens can do, and the users who log in at a path.
    async fn access(&self, server: &Http, login: Option<&str>) -> BTreeSet<String> {
        let mut done = BTreeSet::new();
        for (number, token) in self.values["$token"].iter().enumerate() {
            done.extend(deeds(&format!("token {number}"), &server.with_token(token)).await);
        }
        for ((who, jwt), path) in self.logins.iter().zip(login.iter().cycle()) {
            let answer = server.post(path, json!({ "role": "r", "jwt": jwt })).await;
            let token = answer.body["auth"]["client_token"].as_str();
            if let Some(token) = token.filter(|token| !token.is_empty()) {
                done.insert(format!("{who} logs in"));
                done.extend(deeds(who, &server.with_token(token)).await);
            }
        }
        done
    }
}

async fn deeds(who: &str, client: &Http) -> Vec<String> {
    let mut done = Vec::new();
    for path in "kv/prod kv/test moved/prod kv/caf%C3%A9 kv/cafe%CC%81".split(' ') {
        let value = client.get(path).await.body["data"]["value"].take();
        done.extend(value.as_str().map(|value| format!("{who} reads {value}")));
    }
    for (role, alias) in [("ci", ""), ("CI", ""), ("ci", "other"), ("CI", "other")] {
        let path = format!("auth/token/create/{role}");
        let answer = client.post(&path, json!({ "entity_alias": alias })).await;
        if let Json::Array(policies) = &answer.body["auth"]["token_policies"] {
            done.push(format!("{who} creates {policies:?} {alias}"));
        }
    }
    done
}

async fn check(seed: u64, mut run: Move) {
    let mut all = Generator::new(seed);
    let (fresh, shares) = (Cluster::ready(1).await, run.shares[..2].join("\n"));
    let has_admin = all.random.u8(..4) == 0;
    for server in [&run.new, &fresh.root(1)].iter().filter(|_| has_admin) {
        let admin = json!({ "policy": r#"path "*" { policy = "sudo" }"# });
        server.post("sys/policies/acl/admin", admin).await;
    }
    let paragraphs: Vec<&str> = REQUESTS.split("\n\n").collect();
    all.send(&run.old, paragraphs[0]).await;
    for step in 0..all.random.usize(25..45) {
        if step == 20 {
            run.run(&[&run.snapshot()], &shares);
        }
        let drawn = all.random.choice(&paragraphs[1..]).expect("a paragraph");
        all.send(&run.old, drawn).await;
    }
    let file = run.snapshot();
    // Logins change memberships, so one that only Vault accepts would affect those at another mount.
    let is_at_a = run.old.get("auth/a/role/r").await.status == 200;
    let login = Some(["auth/b/login", "auth/a/login"][usize::from(is_at_a)]);
    let allowed = all.access(&run.old, login).await;
    let mut interrupted = BTreeSet::new();
    if all.random.bool() {
        let mut child = run.spawn(&[&file], &shares);
        while child.try_wait().expect("holdfast").is_none() {
            if run.new.get("sys/migration").await.text.contains("begun") && all.random.bool() {
                child.kill().expect("a signal");
            }
        }
        interrupted = all.access(&run.new, None).await;
    }
    let second = run.run(&[&file], &shares);
    let after_both = all.access(&run.new, login).await;
    run.cluster = fresh;
    let only = run.run(&[&file], &shares);
    let after_one = all.access(&run.cluster.root(1), login).await;

    let context = format!("seed {seed}\n{}\n{}", second.text, only.text);
    let wider = &(&(&interrupted | &after_both) | &after_one) - &allowed;
    assert!(wider.is_empty(), "wider: {wider:?}, {context}");
    let unequal = &after_both ^ &after_one;
    assert!(unequal.is_empty(), "unequal: {unequal:?}, {context}");
    assert_eq!(second.code, only.code, "{context}");
    // Refusing everybody would satisfy both properties. A user's name in another Unicode form is refused on purpose.
    let mut lost = &allowed - &after_one;
    lost.retain(|deed| only.code != 4 && !has_admin && !deed.contains("ren"));
    assert!(lost.is_empty(), "lost: {lost:?}, {context}");
}

#[tokio::test]
#[expect(clippy::print_stdout, reason = "any failure must show its seed")]
async fn access_never_widens_and_two_runs_equal_one() {
    let seeds = std::env::var("HOLDFAST_MIGRATE_SEEDS").unwrap_or_else(|_| "11..15".to_owned());
    let (start, end) = seeds.split_once("..").expect("a range such as 0..200");
    for seed in start.parse().expect("a seed")..end.parse().expect("a seed") {
        let Some(run) = Move::start().await else {
            return;
        };
        println!("seed {seed}");
        Box::pin(check(seed, run)).await;
    }
}
