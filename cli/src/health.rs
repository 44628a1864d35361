//! `baton health`: whether every node is ready, or one of them.

use crate::{
    api::{Connection, Exit, Failure, Format, http_client, print_json},
    cluster,
    output::{count, print, print_error, table},
    text::printable,
};
use baton_api_types::{ClusterView, NodeView};
use baton_client::{Credentials, Error, http::Method};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{SocketAddr, ToSocketAddrs},
    time::Duration,
};

/// Time for a node to answer.
const TIMEOUT: Duration = Duration::from_millis(1_500);

/// What a node, or an address that no known node has, answered.
#[derive(Clone, Debug, PartialEq)]
struct Checked {
    /// None: the address does not answer, and no node is known to have it.
    node: Option<u64>,
    address: String,
    /// Why it is not ready.
    reason: Option<String>,
}

/// Asks the nodes whether they are ready. With `local`, only the one at the given address.
/// Otherwise also those that the options do not name: the others know them.
pub fn run(connection: &Connection, local: bool) -> Result<Exit, Failure> {
    let client = Client::new(connection)?;
    let (checked, view) = if local { (client.check_local()?, None) } else { client.check_all()? };
    let lost = view.as_ref().and_then(cluster::lost_quorum);
    let exit = exit_of(&checked, view.as_ref());
    let of_nodes = view.iter().flat_map(|v| &v.nodes).flat_map(cluster::node_problems);
    // Before a cluster exists, its problems say what it is waiting for.
    let of_forming = view.iter().filter(|v| v.cluster_id.is_none()).flat_map(|v| &v.problems);
    let mut problems: Vec<String> =
        of_forming.map(|p| printable(&p.text)).chain(of_nodes).collect();
    problems.extend(view.as_ref().and_then(cluster::budget_text));
    if connection.output == Format::Json {
        let nodes = checked.iter().map(|c| node_json(c, view.as_ref()));
        print_json(&serde_json::json!({
            "healthy": exit == Exit::Success,
            "reason": lost,
            "problems": problems,
            "nodes": nodes.collect::<Vec<_>>(),
        }));
        return Ok(exit);
    }
    let ready = checked.iter().filter(|c| c.reason.is_none()).count();
    let nodes = count_nodes(&checked, view.as_ref()).max(ready);
    let word = if exit == Exit::Success { "healthy" } else { "NOT healthy" };
    print(&format!("{word}: {ready} of {} ready", count(nodes, "node")));
    if let Some(lost) = lost {
        print(&lost);
    }
    for problem in problems {
        print(&problem);
    }
    let row = |c: Checked| {
        let id = c.node.map_or_else(String::new, |id| id.to_string());
        vec![id, c.address, c.reason.unwrap_or_else(|| "ready".into())]
    };
    print(&table(&["NODE", "HTTP", "STATE"], &checked.into_iter().map(row).collect::<Vec<_>>()));
    Ok(exit)
}

/// An address that no node has is an error of the caller, not a further node. A voter counts even
/// if its address is unknown, because it was dead before the responding node started. If no node
/// describes the cluster, every address counts.
fn count_nodes(checked: &[Checked], view: Option<&ClusterView>) -> usize {
    let Some(view) = view else { return checked.len() };
    let voters = view.nodes.iter().filter(|n| n.voter).map(|n| n.node_id);
    checked.iter().filter_map(|c| c.node).chain(voters).collect::<BTreeSet<_>>().len()
}

/// The fields that come from the cluster's status are null if it does not list the node.
fn node_json(checked: &Checked, view: Option<&ClusterView>) -> serde_json::Value {
    let node = view.and_then(|v| v.nodes.iter().find(|n| Some(n.node_id) == checked.node));
    serde_json::json!({
        "node_id": checked.node,
        "http": checked.address,
        "ready": checked.reason.is_none(),
        "reason": checked.reason,
        "voter": node.map(|n| n.voter),
        "sickness": node.and_then(|n| n.sickness.as_ref()),
        "sickness_code": node.and_then(|n| n.sickness_code.as_ref()),
        "shedding_load": node.map(|n| n.shedding_load),
    })
}

/// The same as that of `baton cluster`, unless a node that is alive is not ready.
fn exit_of(checked: &[Checked], view: Option<&ClusterView>) -> Exit {
    let cluster = view.map_or(Exit::Success, cluster::exit);
    match checked.iter().filter(|c| c.reason.is_none()).count() {
        0 => Exit::NoQuorum,
        ready if ready < checked.len() && cluster == Exit::Success => Exit::Unhealthy,
        _ => cluster,
    }
}

struct Client {
    credentials: Credentials,
    runtime: tokio::runtime::Runtime,
    servers: Vec<String>,
    /// The nodes advertise their addresses without a scheme.
    scheme: &'static str,
    /// An address that leads to another cluster than this one counts as not ready.
    cluster: Option<String>,
}

impl Client {
    fn new(connection: &Connection) -> Result<Client, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|e| Failure::new(format!("cannot start the async runtime: {e}")))?;
        let servers = connection.servers.clone();
        crate::servers::check(&servers, connection.security.ca.is_some())
            .map_err(Failure::usage)?;
        let has_tls = servers.iter().any(|s| s.starts_with("https://"));
        let credentials = connection.security.credentials()?;
        // Refuses invalid addresses before any request.
        let all =
            http_client(servers.clone(), &credentials, connection.security.cluster.as_deref())?;
        if let Some(warning) = runtime.block_on(crate::servers::choose_for_report(&all)) {
            print_error(&warning);
        }
        let cluster = all.cluster();
        let scheme = if has_tls { "https://" } else { "" };
        Ok(Client { credentials, runtime, servers, scheme, cluster })
    }

    /// Sends one GET request to each address at the same time. The results are in the same order.
    fn ask(&self, path: &'static str, addresses: &[String]) -> Vec<Result<Vec<u8>, Error>> {
        self.runtime.block_on(async {
            let ask = |address: &String| {
                let client =
                    http_client(vec![address.clone()], &self.credentials, self.cluster.as_deref());
                tokio::spawn(async move {
                    let reply = client?.call(Method::GET, path, None, TIMEOUT).await?;
                    Ok(reply.body.to_vec())
                })
            };
            let waiting: Vec<_> = addresses.iter().map(ask).collect();
            let mut answers = Vec::new();
            for task in waiting {
                let failed = |e| Err(Error::Unreadable(format!("the request failed: {e}")));
                answers.push(task.await.unwrap_or_else(failed));
            }
            answers
        })
    }

    fn check_local(&self) -> Result<Vec<Checked>, Failure> {
        let [address] = self.servers.as_slice() else {
            return Err(Failure::usage(
                "--local checks one node: name its address with --servers HOST:PORT",
            ));
        };
        let answer = self.ask("/readyz", &self.servers).pop();
        let reason = answer.and_then(Result::err).map(|e| Failure::from(e).message);
        Ok(vec![Checked { node: None, address: address.clone(), reason }])
    }

    fn check_all(&self) -> Result<(Vec<Checked>, Option<ClusterView>), Failure> {
        let views: BTreeMap<&String, ClusterView> = self
            .servers
            .iter()
            .zip(self.ask("/v1/cluster", &self.servers))
            .filter_map(|(s, answer)| Some((s, serde_json::from_slice(&answer.ok()?).ok()?)))
            .collect();
        // A node that was removed, or that is cut off, knows less than the others.
        let view =
            views.values().max_by_key(|v| (cluster::lost_quorum(v).is_none(), v.meta_revision));
        let targets = targets(&self.servers, &views, view);
        let ask = |address: &String| {
            if address.contains("://") {
                address.clone()
            } else {
                format!("{}{address}", self.scheme)
            }
        };
        let first: Vec<String> = targets.iter().map(|t| ask(&t.addresses[0])).collect();
        let mut answers = self.ask("/readyz", &first);
        // Behind a load balancer. If only some advertised addresses fail, those nodes are broken.
        let is_indirect =
            view.is_some() && !answers.iter().any(|a| matches!(a, Ok(_) | Err(Error::Refused(_))));
        // The advertised address may be unknown here, for example outside a container network.
        for (t, answer) in targets.iter().zip(&mut answers) {
            if let (Err(Error::Unreachable(_)), Some(given)) = (&*answer, t.addresses.get(1))
                && let Some(second) = self.ask("/readyz", &[ask(given)]).pop()
            {
                *answer = second;
            }
        }
        if is_indirect && targets.iter().any(|t| t.node.is_some() && t.addresses.len() == 1) {
            print_error(
                "note: the nodes' own addresses are out of reach, so this is one node's view",
            );
        }
        let checked = targets.into_iter().zip(answers).map(|(t, answer)| {
            let node = view.and_then(|v| v.nodes.iter().find(|n| Some(n.node_id) == t.node));
            let reason = match (node, answer) {
                (Some(node), a) if is_indirect && !matches!(a, Err(Error::Refused(_))) => {
                    reported_problem(node)
                }
                (_, Err(e)) => node.and_then(stall).or(Some(Failure::from(e).message)),
                (_, Ok(_)) => None,
            };
            Checked { node: t.node, address: t.addresses[0].clone(), reason: t.removed.or(reason) }
        });
        Ok((checked.collect(), view.cloned()))
    }
}

/// A stalled node may be unable to answer, but it has told the others why.
fn stall(node: &NodeView) -> Option<String> {
    node.stall.as_ref().map(|why| format!("stalled: {why}"))
}

/// Why a node is not ready, as far as another node knows.
fn reported_problem(node: &NodeView) -> Option<String> {
    let problems = [
        (!node.alive, "it does not respond to its peers"),
        (node.draining, "draining"),
        (!node.voter, "joining"),
    ];
    stall(node).or_else(|| problems.iter().find(|(has, _)| *has).map(|(_, why)| why.to_string()))
}

/// A node, or an address that no known node has.
#[derive(Debug, PartialEq)]
struct Target {
    node: Option<u64>,
    /// The advertised address, then the given one at which the node has answered.
    addresses: Vec<String>,
    removed: Option<String>,
}

/// Each node once, however its address is written: its id identifies it.
fn targets(
    servers: &[String],
    views: &BTreeMap<&String, ClusterView>,
    view: Option<&ClusterView>,
) -> Vec<Target> {
    let nodes = view.map_or(&[][..], |v| &v.nodes);
    let mut all: Vec<Target> = Vec::new();
    for n in nodes {
        let given = servers.iter().find(|s| views.get(s).is_some_and(|v| v.node_id == n.node_id));
        let addresses: Vec<String> = n.http.iter().chain(given).cloned().collect();
        // A node that has never reported its address is joining, or has been dead all the time.
        if !addresses.is_empty() {
            all.push(Target { node: Some(n.node_id), addresses, removed: None });
        }
    }
    let known: BTreeSet<SocketAddr> = all.iter().flat_map(|t| resolve(&t.addresses[0])).collect();
    for s in servers {
        let node = views.get(s).map(|v| v.node_id);
        let is_known = match node {
            Some(id) => all.iter().any(|t| t.node == Some(id)),
            None => {
                let same = |t: &Target| t.addresses.iter().any(|a| host_port(a) == host_port(s));
                all.iter().any(same) || resolve(s).iter().any(|a| known.contains(a))
            }
        };
        if !is_known {
            let removed = node.map(|id| {
                format!("node {id} was removed from the cluster: stop its process, and never start it again")
            });
            all.push(Target { node, addresses: vec![s.clone()], removed });
        }
    }
    all
}

/// An address as people compare it: without scheme, in lower case.
fn host_port(address: &str) -> String {
    let lower = address.trim().to_ascii_lowercase();
    let rest = lower.split_once("://").map_or(lower.as_str(), |(_, rest)| rest);
    rest.trim_end_matches('/').to_string()
}

fn resolve(address: &str) -> Vec<SocketAddr> {
    host_port(address).to_socket_addrs().map(Iterator::collect).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_without_a_known_address_counts() {
        let node = |node_id| NodeView { node_id, voter: node_id < 3, ..NodeView::default() };
        let view = ClusterView { nodes: [1, 2, 3].map(node).into(), ..ClusterView::default() };
        let checked = |node| Checked { node, address: "a:1".into(), reason: None };
        assert_eq!(count_nodes(&[checked(Some(1)), checked(None)], Some(&view)), 2);
    }

    #[test]
    fn every_address_counts_if_no_node_describes_the_cluster() {
        let refused = |address: &str| Checked {
            node: None,
            address: address.into(),
            reason: Some("another cluster".into()),
        };
        assert_eq!(count_nodes(&["a:1", "b:1", "c:1"].map(refused), None), 3);
    }

    fn view(asked: u64, nodes: &[(u64, &str)]) -> ClusterView {
        let node = |(id, http): &(u64, &str)| NodeView {
            node_id: *id,
            http: Some((*http).into()),
            alive: true,
            voter: true,
            ..NodeView::default()
        };
        ClusterView {
            node_id: asked,
            nodes: nodes.iter().map(node).collect(),
            ..Default::default()
        }
    }

    #[test]
    fn a_node_counts_once_however_its_address_is_written() {
        let nodes = [(1, "127.0.0.1:7601"), (2, "127.0.0.1:7602"), (3, "node3.invalid:7603")];
        let servers =
            ["https://LOCALHOST:7601/", "127.0.0.1:7601", "localhost:7602", "NODE3.invalid:7603"]
                .map(String::from);
        // The first two answer as node 1; nodes 2 and 3 are dead.
        let views: BTreeMap<&String, ClusterView> =
            servers[..2].iter().map(|s| (s, view(1, &nodes))).collect();
        let found = targets(&servers, &views, views.values().next());
        assert_eq!(found.iter().map(|t| t.node).collect::<Vec<_>>(), [Some(1), Some(2), Some(3)]);
        assert_eq!(found[0].addresses, ["127.0.0.1:7601", "https://LOCALHOST:7601/"]);
    }

    #[test]
    fn json_names_sickness_and_a_missing_vote_without_changing_readiness() {
        let mut view = view(1, &[(1, "a:1"), (2, "b:1")]);
        view.nodes[1].voter = false;
        view.nodes[1].shedding_load = true;
        view.nodes[1].sickness = Some("its disk keeps hanging".into());
        view.nodes[1].sickness_code = Some("hanging_disk".into());
        let checked = Checked { node: Some(2), address: "b:1".into(), reason: None };
        let expected = serde_json::json!({
            "node_id": 2, "http": "b:1", "ready": true, "reason": null, "voter": false,
            "sickness": "its disk keeps hanging", "sickness_code": "hanging_disk",
            "shedding_load": true,
        });
        assert_eq!(node_json(&checked, Some(&view)), expected);
    }

    #[test]
    fn unknown_addresses_and_removed_nodes_are_named() {
        let servers = ["127.0.0.1:1", "127.0.0.1:7601", "127.0.0.1:7604"].map(String::from);
        let nodes = [(1, "127.0.0.1:7601")];
        let views: BTreeMap<&String, ClusterView> =
            [(&servers[1], view(1, &nodes)), (&servers[2], view(4, &nodes))].into();
        let found = targets(&servers, &views, views.values().next());
        assert_eq!(found.iter().map(|t| t.node).collect::<Vec<_>>(), [Some(1), None, Some(4)]);
        assert!(found[2].removed.as_ref().is_some_and(|r| r.contains("node 4 was removed")));
        assert_eq!(targets(&servers, &BTreeMap::new(), None).len(), 3, "no node answers");
    }
}
