//! `holdfast operator recover`.

use crate::cmd::ceremony::consent::name_cluster;
use crate::cmd::ceremony::{channel::HolderChannel, join::STATE, link, named_holder::KeyFlags};
use crate::failure::Failure;
use crate::input;
use crate::output::{plain_text, print_stderr};
use crate::response::elements;
use crate::session::Session;
use clap::Args;
use holdfast_client::{Client, Request};
use serde_json::{Value as Json, json};

/// Recover from permanent quorum loss by forming a new cluster from the surviving nodes.
///
/// Shows the recovery plan with the expected data loss, and asks for confirmation. A threshold of
/// key holders must then approve it with their shares. Pass all surviving nodes in --addr; the one
/// with the most up-to-date log is chosen.
///
/// The lost nodes are removed permanently. Make sure that they are shut down, because any writes
/// that they still accept are lost.
#[derive(Args)]
pub(crate) struct Recover {
    /// Key share, or `-` for standard input. Prompted for if omitted.
    #[arg(conflicts_with = "key")]
    share: Option<String>,
    #[command(flatten)]
    holder: KeyFlags,
    /// Only show the recovery plan, and the link at which named key holders approve it.
    #[arg(long)]
    dry_run: bool,
}

impl Recover {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let (client, plan) = find_plan(session, true).await?;
        if let Some(key) = self.holder.key.as_ref().filter(|_| !self.dry_run) {
            let intent = self.holder.intent(Some("recover"), false);
            return intent.run(HolderChannel::open(session, key).await?).await;
        }
        if self.dry_run && session.out.is_json() {
            return session.out.json(&plan);
        }
        if session.out.is_json() {
            print_stderr(&format!("Recovery plan: {plan:#}"));
        } else {
            show(session, &plan)?;
        }
        link::offer(session, "recover").await;
        if self.dry_run {
            return Ok(());
        }
        name_cluster(session, self.share.as_deref()).await?;
        input::confirm(
            "Permanently remove the lost nodes and continue without them?",
            self.holder.yes,
        )?;
        let share = input::secret(self.share.as_deref(), "Share (hidden): ")?;
        approve(session, &client, &plan, &share).await
    }
}

/// Approves a plan with a share. The last approval carries it out.
pub(crate) async fn approve(
    session: &Session,
    client: &Client,
    plan: &Json,
    share: &str,
) -> Result<(), Failure> {
    let body = json!({ "plan": plan["plan"], "key": share, "node_id": plan["node_id"] });
    print_stderr(
        "Approving the plan. The last approval also recovers the cluster, which takes a few seconds.",
    );
    let answer = client.call(Request::post("sys/recover", body)).await?;
    show_approval(session, plan, &answer.body.unwrap_or_default())
}

pub(crate) fn show_approval(session: &Session, plan: &Json, answer: &Json) -> Result<(), Failure> {
    if session.out.is_json() {
        return session.out.json(answer);
    }
    let text = if answer["recovered"] == json!(true) {
        let node = plain_text(&plan["node_id"]);
        format!(
            "Recovered: node {node} is the leader. The other surviving nodes become voters again once they have caught up; see `holdfast operator members`. Replace the lost nodes with new ones that have new IDs."
        )
    } else {
        format!(
            "{} of {} key holders have approved. The next one must run `holdfast ceremony` with the same --addr, within an hour.",
            plain_text(&answer["approvals"]),
            plain_text(&answer["required"])
        )
    };
    session.out.line(&text)
}

/// The plan that holders have begun to approve, or else that of the first node that can recover the
/// cluster. `reports` prints why other nodes cannot.
pub(crate) async fn find_plan(session: &Session, reports: bool) -> Result<(Client, Json), Failure> {
    let mut first_failure = None;
    let nodes = session.node_clients()?;
    let reports = reports && nodes.len() > 1;
    for (address, client) in nodes {
        match client.call(Request::get("sys/recover")).await {
            Ok(response) => {
                // Survivors with equal logs each have a plan. This node relays approvals to the others.
                let state = client.call(Request::get(STATE)).await.ok();
                let begun = state
                    .and_then(|state| state.body?.get("recovery").cloned())
                    .filter(|plan| plan["approvals"].as_u64() > Some(0));
                return Ok((client, begun.or(response.body).unwrap_or_default()));
            }
            Err(error) => {
                let failure = session.failure(error);
                if reports {
                    print_stderr(&format!("{address}: {}", failure.text));
                }
                first_failure.get_or_insert(failure);
            }
        }
    }
    // Behind a load balancer, the node that answers relays to the one with the plan.
    if let Some(plan @ Json::Object(_)) =
        session.get(STATE).await.unwrap_or_default().get("recovery")
    {
        return Ok((session.client.clone(), plan.clone()));
    }
    Err(first_failure.unwrap_or_else(|| Failure::local("no address was given")))
}

pub(crate) fn show(session: &Session, plan: &Json) -> Result<(), Failure> {
    let members = elements(&plan["members"]);
    let rows: Vec<Vec<String>> = members.iter().map(row).collect();
    let headings = ["Node", "Region", "Votes now", "Afterwards", "Last log entry"];
    session.out.table(&headings, &rows)?;
    let last = plan["last_index"].as_u64().unwrap_or(0);
    session.out.line(&format!(
        "\nNode {} has the most up-to-date log of the reachable nodes. Everything up to entry {last} is kept ({}).",
        plain_text(&plan["node_id"]),
        plain_text(&plan["last_time"])
    ))?;
    let seen = members.iter().filter_map(|member| member["last_index"].as_u64());
    let beyond = seen.max().unwrap_or(0).saturating_sub(last);
    session.out.line(&if beyond > 0 {
        format!(
            "The lost nodes had at least {beyond} later entries. These writes are lost, even if they were acknowledged."
        )
    } else {
        "Any later writes that only the lost nodes have are lost, even if they were acknowledged.".to_owned()
    })?;
    session
        .out
        .line("The lost nodes must be shut down: any writes that they still accept are lost.")
}

fn row(member: &Json) -> Vec<String> {
    let is = |name: &str| member[name].as_bool().unwrap_or(false);
    let last = &member["last_index"];
    vec![
        plain_text(&member["node_id"]),
        plain_text(&member["region"]),
        if is("voter") { "yes" } else { "no" }.to_owned(),
        if is("stays") { "member" } else { "shut out" }.to_owned(),
        if last.is_null() { "unknown".to_owned() } else { plain_text(last) },
    ]
}
