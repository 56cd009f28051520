//! A workload that disables mounts, and then undeletes them, purges them, or does both at once on different nodes.
//! A mount must be whole or gone, and none of its tokens and leases may return.

use crate::cluster::Cluster;
use holdfast_workload::{
    Exchange, Nodes as _, Request, Response, Rng, Secret, SetupError, Verb, insist,
};
use serde_json::{Value as Json, json};

/// The roles of each mount. An auth method issues tokens of these types for them.
const ROLES: [&str; 2] = ["batch", "service"];
/// How often a request is sent, so that rounds go on through crashes.
const TRIES: usize = 8;

/// In some runs, the purge time races with the undelete.
fn is_retention_short(cluster: &Cluster) -> bool {
    Rng::new(cluster.setup.seed, "retention").percent(25)
}

pub(crate) async fn enable(cluster: &Cluster) -> Result<(), SetupError> {
    let body = json!({ "deleted_mount_retention": if is_retention_short(cluster) { "1s" } else { "168h" } });
    let request = Request::write("sys/cluster/settings", Some(&cluster.root_token()), body);
    insist(cluster, &cluster.ids(), request).await.map(drop)
}

pub(crate) async fn run(cluster: Cluster) {
    let rng = Rng::new(cluster.setup.seed, "deleted mounts");
    for number in 0..u64::MAX {
        let round = MountRound {
            cluster: &cluster,
            rng: &rng,
            root: cluster.root_token(),
            name: format!("undo-{number}"),
            is_auth: rng.percent(50),
        };
        round.pause().await;
        if let Some(violations) = round.play().await {
            cluster.operator.count("mount-deletion");
            for what in violations {
                cluster.report("undelete", format!("mount {} {what}", round.name));
            }
        }
    }
}

struct MountRound<'a> {
    cluster: &'a Cluster,
    rng: &'a Rng,
    /// A restore revokes it, which ends the round.
    root: Secret,
    name: String,
    is_auth: bool,
}

impl MountRound<'_> {
    async fn pause(&self) {
        tokio::time::sleep(self.cluster.paced(self.rng.number(1..1200))).await;
    }

    fn request(&self, verb: Verb, path: &str, body: Json) -> Request {
        let (table, mount) = if self.is_auth { ("auth", "auth/NAME") } else { ("mounts", "NAME") };
        let path = path.replace("TABLE", table).replace("MOUNT", mount).replace("NAME", &self.name);
        Request {
            body,
            ..Request::new(
                verb,
                path.replace("ROLES", if self.is_auth { "role" } else { "roles" }),
                Some(&self.root),
            )
        }
    }

    /// The first definite answer.
    async fn send(&self, request: Request, tries: usize) -> Option<Response> {
        for _ in 0..tries {
            match self.cluster.exchange(self.rng.pick(&self.cluster.ids())?, request.clone()).await
            {
                Exchange::Answered(response) if response.status < 500 => return Some(response),
                _ => self.pause().await,
            }
        }
        None
    }

    async fn write(&self, path: &str, body: Json) -> Option<Json> {
        self.send(self.request(Verb::Write, path, body), TRIES)
            .await
            .filter(Response::is_ok)
            .map(|response| response.body)
    }

    /// Creates the mount. Returns requests that succeed while its credentials are valid.
    async fn fill(&self) -> Option<Vec<Request>> {
        // A late repetition could undo a later step, so the mount is enabled and disabled with one try each.
        let kind = json!({ "type": if self.is_auth { "approle" } else { "ssh" } });
        self.send(self.request(Verb::Write, "sys/TABLE/NAME", kind), 1)
            .await
            .filter(Response::is_ok)?;
        let mut uses = Vec::new();
        for role in ROLES {
            let path = format!("MOUNT/ROLES/{role}");
            if self.is_auth {
                self.write(&path, json!({ "role_id": role, "token_type": role })).await?;
                let made = self.write(&format!("{path}/secret-id"), json!({})).await?;
                let login = self
                    .write(
                        "MOUNT/login",
                        json!({ "role_id": role, "secret_id": made["data"]["secret_id"] }),
                    )
                    .await?;
                uses.push(Request::new(
                    Verb::Read,
                    "auth/token/lookup-self",
                    Some(&Secret::new(login["auth"]["client_token"].as_str()?)),
                ));
            } else {
                self.write(
                    &path,
                    json!({ "key_type": "otp", "default_user": "a", "cidr_list": "10.0.0.0/8" }),
                )
                .await?;
                let made =
                    self.write(&format!("MOUNT/creds/{role}"), json!({ "ip": "10.0.0.1" })).await?;
                uses.push(self.request(
                    Verb::Write,
                    "MOUNT/verify",
                    json!({ "otp": made["data"]["key"] }),
                ));
            }
        }
        Some(uses)
    }

    /// The violations; `None` if the round cannot be judged.
    async fn play(&self) -> Option<Vec<&'static str>> {
        let uses = self.fill().await?;
        let disabled = self
            .send(self.request(Verb::Delete, "sys/TABLE/NAME", json!({})), 1)
            .await
            .is_some_and(|answer| answer.is_ok());
        if self.rng.percent(70) {
            self.pause().await;
        }
        let purges = self.rng.percent(50);
        let change =
            |verb, tries| self.send(self.request(verb, "sys/deleted-TABLE/NAME", json!({})), tries);
        let (undelete, purge) = tokio::join!(
            change(Verb::Write, TRIES),
            change(Verb::Delete, if purges { TRIES } else { 0 })
        );
        let [undeleted, purged] =
            [&undelete, &purge].map(|answer| answer.as_ref().is_some_and(Response::is_ok));
        let was_missing =
            undelete.is_some_and(|answer| answer.body.to_string().contains("no deleted mount"));
        // The leader deletes data in the background.
        self.pause().await;
        let mut is_used = false;
        for request in uses {
            is_used |= self.send(request, TRIES).await?.is_ok();
        }
        let listed = self
            .send(self.request(Verb::List, "MOUNT/ROLES", json!({})), TRIES)
            .await
            .filter(|answer| answer.status != 403)?;
        let (is_whole, is_gone) = (
            listed.data()["keys"] == json!(ROLES),
            listed.body.to_string().contains("no handler for route"),
        );
        for (happened, name) in [(undeleted, "mount-undelete"), (purged, "mount-purge")] {
            if happened {
                self.cluster.operator.count(name);
            }
        }
        let rules = [
            (!is_whole && !is_gone, "has only a part of its data"),
            (undeleted && !is_whole, "is not whole after it was undeleted"),
            (purged && !is_gone, "exists after it was purged"),
            (
                disabled && was_missing && is_gone && !purges && !is_retention_short(self.cluster),
                "was lost before its purge time",
            ),
            ((disabled || undeleted) && is_used, "has a revoked credential that works again"),
        ];
        Some(rules.into_iter().filter_map(|(is_broken, what)| is_broken.then_some(what)).collect())
    }
}
