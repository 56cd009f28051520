//! The ways of test requests: through the address that clients use, or to one particular node.

use crate::cluster::{Member, Members, NAMESPACE};
use crate::connection::{Connection, REQUEST_TIME};
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use holdfast_client::{CallError, Client};
use holdfast_workload::{Exchange, Nodes, Request, Response, Secret, Verb};
use http::{HeaderName, HeaderValue};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use url::Url;

/// The "node" of requests that go where clients send theirs.
pub(crate) const FRONT: u64 = 0;
/// Number of connections there, so that a balancer spreads them over the nodes.
pub(crate) const CLIENTS: u32 = 6;
/// Any other node than the one in this header answers 421. Each names itself in the response.
const NODE_HEADER: &str = "x-holdfast-node";
/// Time limit for a read at one node. It is not measured, and repeating it would add load to a slow cluster.
const READ_TIME: Duration = Duration::from_secs(10);
/// How long a request looks for its node behind a balancer.
const SEARCH_TIME: Duration = Duration::from_secs(5);
/// After this many misses the node is probably down, and the search slows down.
const QUICK_MISSES: u32 = 30;
const PAUSE: Duration = Duration::from_millis(100);

/// A connection that can be replaced.
struct Link {
    addresses: Vec<String>,
    client: Mutex<Option<Client>>,
    /// The address that the next connection tries first.
    turn: AtomicUsize,
}

impl Link {
    fn new(addresses: &[String], turn: usize) -> Self {
        assert!(!addresses.is_empty(), "a link has an address");
        Self { addresses: addresses.to_vec(), client: Mutex::default(), turn: turn.into() }
    }

    fn client(&self, connection: &Connection) -> Option<Client> {
        let mut client = self.client.lock();
        if client.is_none() {
            let mut addresses = self.addresses.clone();
            addresses.rotate_left(self.turn.fetch_add(1, Ordering::Relaxed) % self.addresses.len());
            // The same settings have already built the client that found the members.
            *client = (connection.builder)().addrs(addresses).build().ok();
        }
        client.clone()
    }

    fn disconnect(&self) {
        *self.client.lock() = None;
    }
}

/// The ways to a cluster.
pub(crate) struct Links {
    connection: Connection,
    token: Secret,
    front: Vec<Link>,
    turn: AtomicUsize,
    /// For each member, whether the link is to its own address.
    members: BTreeMap<u64, (Link, bool)>,
    /// Whether the user gave another address than those of the nodes.
    pub(crate) has_balancer: bool,
}

impl Links {
    /// Finds out which members this machine reaches at their own addresses, and marks them.
    pub(crate) async fn find(
        connection: &Connection,
        members: &mut Members,
    ) -> anyhow::Result<Self> {
        let own =
            |member: &Member| (member.id, (Link::new(std::slice::from_ref(&member.api), 0), true));
        let mut links = Self {
            connection: connection.clone(),
            token: Secret::new(connection.token()?.expose()),
            front: Vec::new(),
            turn: AtomicUsize::new(0),
            members: members.all.iter().map(own).collect(),
            has_balancer: true,
        };
        // Without a token: on this machine, the address may be that of another cluster.
        let status = || Request::new(Verb::Read, "sys/seal-status", None);
        let asked = members.all.iter().map(|member| links.exchange(member.id, status()));
        let answers = join_all(asked).await;
        for (member, answer) in members.all.iter_mut().zip(answers) {
            member.is_direct = matches!(answer, Exchange::Answered(it) if it.body["cluster_id"] == members.cluster_id);
            if !member.is_direct {
                links.members.insert(member.id, (Link::new(&connection.addresses, 0), false));
            }
        }
        let direct: Vec<String> = members
            .all
            .iter()
            .filter(|member| member.is_direct)
            .map(|member| member.api.clone())
            .collect();
        let is_node = |given: &String| direct.iter().any(|own| is_same_place(given, own));
        links.has_balancer = !connection.addresses.iter().all(is_node);
        let front = if links.has_balancer { &connection.addresses } else { &direct };
        links.front = (0..CLIENTS as usize).map(|turn| Link::new(front, turn)).collect();
        Ok(links)
    }

    /// Where the test load goes.
    pub(crate) fn front_text(&self) -> String {
        self.front[0].addresses.join(", ")
    }

    fn http(&self, node: u64, request: &Request) -> Option<http::Request<Bytes>> {
        let mut http = request.to_http("").ok()?.map(Bytes::from);
        let headers = http.headers_mut();
        for (name, value) in &self.connection.headers {
            headers.append(HeaderName::try_from(name).ok()?, value.as_bytes().try_into().ok()?);
        }
        if request.token.is_some() && request.path != "auth/token/lookup-self" {
            headers.insert("x-vault-namespace", HeaderValue::from_static(NAMESPACE));
        }
        if node != FRONT {
            headers.insert(NODE_HEADER, node.into());
        }
        Some(http)
    }

    /// Also returns the node that answered, if it named itself. The SDK repeats a write only if it had no effect.
    async fn send(&self, link: &Link, node: u64, request: &Request) -> (Exchange, Option<u64>) {
        let Some((client, http)) = link.client(&self.connection).zip(self.http(node, request))
        else {
            return (Exchange::NotSent, None);
        };
        let is_read_back = node != FRONT && request.token.is_some();
        let sent = timeout(if is_read_back { READ_TIME } else { REQUEST_TIME }, async {
            match client.forward(http).await {
                Ok(response) => {
                    let named = response
                        .headers()
                        .get(NODE_HEADER)
                        .and_then(|id| id.to_str().ok()?.parse().ok());
                    (Response::receive(response).await, named)
                }
                Err(CallError::Unreachable { .. }) => (Exchange::NotSent, None),
                Err(_) => (Exchange::Lost, None),
            }
        })
        .await
        .unwrap_or((Exchange::Lost, None));
        // A balancer may have bound the connection to a node that does not serve. Among several addresses the SDK chooses.
        let is_served = matches!(&sent.0, Exchange::Answered(response) if response.status < 500);
        if !is_served && link.addresses.len() == 1 {
            link.disconnect();
        }
        sent
    }

    /// Repeats a read until a balancer passes it to this node.
    async fn search(&self, link: &Link, node: u64, request: &Request) -> Exchange {
        assert_eq!(request.verb, Verb::Read, "only reads can be repeated");
        let (begun, mut recent) = (Instant::now(), [None; 5]);
        for misses in (0..u32::MAX).take_while(|_| begun.elapsed() < SEARCH_TIME) {
            let (exchange, answered) = self.send(link, node, request).await;
            if answered == Some(node) {
                return exchange;
            }
            if recent == [answered; 5] {
                // It balances connections, not requests.
                link.disconnect();
            }
            recent.rotate_right(1);
            recent[0] = answered;
            if misses > QUICK_MISSES {
                tokio::time::sleep(PAUSE).await;
            }
        }
        Exchange::NotSent
    }

    /// Whether a node answers a read, which needs a leader too.
    pub(crate) async fn serves(&self, node: u64) -> bool {
        let read = Request::new(Verb::Read, "auth/token/lookup-self", Some(&self.token));
        matches!(self.exchange(node, read).await, Exchange::Answered(response) if response.is_ok())
    }
}

impl Nodes for Links {
    fn ids(&self) -> Vec<u64> {
        vec![FRONT]
    }

    fn root_token(&self) -> Secret {
        self.token.clone()
    }

    fn exchange(&self, node: u64, request: Request) -> BoxFuture<'_, Exchange> {
        Box::pin(async move {
            let link = match self.members.get(&node) {
                Some((link, false)) => return self.search(link, node, &request).await,
                Some((link, true)) => link,
                None => &self.front[self.turn.fetch_add(1, Ordering::Relaxed) % self.front.len()],
            };
            self.send(link, node, &request).await.0
        })
    }
}

/// Whether two URLs have an IP address and port in common.
fn is_same_place(one: &str, other: &str) -> bool {
    let [places, others] = [one, other].map(|url| {
        Url::parse(url).ok().and_then(|url| url.socket_addrs(|| None).ok()).unwrap_or_default()
    });
    one == other || places.iter().any(|place| others.contains(place))
}
