//! `baton node`: add, replace, remove and drain nodes of a cluster.

mod removal;

use crate::{
    api::{Api, Exit, Failure, parse},
    cluster,
    output::count,
    question::warn,
    report::{declined, done, note},
    text::shell_word,
};
use baton_api_types::{ClusterView, NodeChangeResponse, NodeRequest, NodeView};
use baton_client::http::Method;
use serde_json::json;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// List the cluster's nodes
    List,
    /// Add a node and wait until it hosts its shards
    ///
    /// Prints the command that starts the new node. If this command is interrupted, run it again.
    Add {
        /// Address at which the other nodes will reach the new one
        #[arg(value_name = "HOST:PORT")]
        peer: String,
    },
    /// Replace a lost node and wait until the new node hosts its shards
    ///
    /// The new node gets a new node id. Never start the old one again. If this command is
    /// interrupted, run it again.
    Replace {
        /// Id of the lost node
        node: u64,
        /// Address at which the other nodes will reach the new one
        #[arg(value_name = "HOST:PORT")]
        peer: String,
    },
    /// Remove a node permanently and wait until the other nodes host its shards
    ///
    /// Asks for confirmation if the cluster could not tolerate another failure afterwards, or if
    /// the other nodes lack room for its shards. Fails if no quorum would remain, or if a shard
    /// without a quorum needs the node. For a node that is still joining, it cancels `add` or
    /// `replace`.
    Remove {
        /// The node id
        node: u64,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Transfer a node's shard leaderships to other nodes, for example before a reboot
    Drain {
        /// The node id
        node: u64,
        /// Cancel the drain, so that the node can lead shards again
        #[arg(long)]
        cancel: bool,
    },
}

pub fn run(api: &Api, command: Command) -> Result<Exit, Failure> {
    match command {
        Command::List => cluster::nodes(api),
        Command::Add { peer } => add(api, &peer, None),
        Command::Replace { node, peer } => add(api, &peer, Some(node)),
        Command::Remove { node, yes } => {
            let cluster: ClusterView = api.get("/v1/cluster")?;
            require_member(&cluster, node)?;
            let warnings = removal::warnings(&cluster, node).join(". Also, ");
            if !warnings.is_empty() && !warn(&warnings, &format!("Remove node {node}?"), yes)? {
                return declined(api);
            }
            let path = format!("/v1/nodes/{node}");
            wait(api, || parse(&api.call(Method::DELETE, &path, None::<&()>)?))?;
            note(api, &address_reminder(&cluster, node, false));
            let text = format!("removed node {node}; stop its process and never start it again");
            done(api, &json!({"node_id": node, "removed": true}), &text)
        }
        Command::Drain { node, cancel: true } => {
            require_member(&api.get("/v1/cluster")?, node)?;
            api.send(Method::DELETE, &format!("/v1/nodes/{node}/drain"))?;
            let text = format!("node {node} can lead shards again");
            done(api, &json!({"node_id": node, "draining": false}), &text)
        }
        Command::Drain { node, .. } => {
            require_member(&api.get("/v1/cluster")?, node)?;
            api.send(Method::POST, &format!("/v1/nodes/{node}/drain"))?;
            wait(api, || Ok(drain_progress(&api.get("/v1/cluster")?, node)))?;
            let text = format!(
                "node {node} will not lead shards until its drain is cancelled or it restarts"
            );
            done(api, &json!({"node_id": node, "draining": true}), &text)
        }
    }
}

/// A shard without a quorum shows no leader, but the node may still hold it.
fn drain_progress(cluster: &ClusterView, node: u64) -> NodeChangeResponse {
    let shards = cluster.shards.iter();
    let led = shards.clone().filter(|s| s.leader == Some(node)).count();
    let may_vote = |voters: &[u64]| voters.is_empty() || voters.contains(&node);
    let lost = shards.filter(|s| s.leader.is_none() && may_vote(&s.voters)).count();
    let mut detail = format!("it leads {led} shards");
    if lost > 0 {
        detail += &format!(", and waits for a quorum in {}", count(lost, "shard"));
    }
    NodeChangeResponse { done: led + lost == 0, detail }
}

fn require_member(cluster: &ClusterView, node: u64) -> Result<(), Failure> {
    if cluster.nodes.iter().any(|n| n.node_id == node) {
        return Ok(());
    }
    let known: Vec<String> = cluster.nodes.iter().map(|n| n.node_id.to_string()).collect();
    let message = format!("node {node} is not in the cluster; it has nodes {}", known.join(", "));
    Err(Failure::with_exit(Exit::NotFound, message))
}

/// Workers do not learn of other nodes, and stop once none of their addresses is left.
fn address_reminder(cluster: &ClusterView, node: u64, is_replaced: bool) -> String {
    let http = cluster.nodes.iter().find(|n| n.node_id == node).and_then(|n| n.http.as_ref());
    let old = http.map_or(format!("node {node}"), |http| format!("node {node} ({http})"));
    let change =
        if is_replaced { format!("replace {old} in") } else { format!("remove {old} from") };
    format!(
        "Workers know only the addresses that you give them: {change} their BATON_SERVERS and your \
         load balancers."
    )
}

fn add(api: &Api, peer: &str, replaces: Option<u64>) -> Result<Exit, Failure> {
    let cluster: ClusterView = api.get("/v1/cluster")?;
    let known = added_before(&cluster, peer, replaces);
    if known.is_none()
        && let Some(node) = replaces
    {
        require_member(&cluster, node).map_err(|e| {
            let message = format!("{}. If it was removed already, run `baton node add`", e.message);
            Failure::with_exit(e.exit, message)
        })?;
    }
    let waiting = waiting_at(&cluster, peer);
    let mut id = known.or(waiting).unwrap_or(cluster.next_node_id);
    if waiting.is_none() && cluster.nodes.iter().all(|n| n.node_id != id || !n.alive) {
        note(
            api,
            &format!(
                "Start node {id} on its machine:\n\n  {}\n",
                start_line(&cluster, id, peer, replaces)
            ),
        );
    }
    let request = NodeRequest { peer: peer.into(), replaces };
    wait(api, || {
        id = follow_started_node(api, peer, id)?;
        parse(&api.call(Method::PUT, &format!("/v1/nodes/{id}"), Some(&request))?)
    })?;
    if let Some(old) = replaces {
        note(api, &address_reminder(&cluster, old, true));
    }
    let text = match replaces {
        Some(old) => format!("node {id} has replaced node {old}; never start node {old} again"),
        None => format!("node {id} is part of the cluster"),
    };
    done(api, &json!({"node_id": id, "peer": peer, "replaces": replaces}), &text)
}

fn waiting_at(cluster: &ClusterView, peer: &str) -> Option<u64> {
    cluster.waiting_nodes.iter().rfind(|n| n.peer == peer).map(|n| n.node_id)
}

/// Returns the id to add. If the new node was started under another one, `expected` is withdrawn.
fn follow_started_node(api: &Api, peer: &str, expected: u64) -> Result<u64, Failure> {
    let cluster: ClusterView = api.get("/v1/cluster")?;
    let is_absent = cluster.nodes.iter().any(|n| n.node_id == expected && !n.voter && !n.alive);
    let Some(started) = waiting_at(&cluster, peer).filter(|_| is_absent) else {
        return Ok(expected);
    };
    note(api, &format!("the new node runs with the id {started}, not {expected}"));
    let path = format!("/v1/nodes/{expected}");
    wait(api, || parse(&api.call(Method::DELETE, &path, None::<&()>)?))?;
    Ok(started)
}

/// The id of the new node, if an interrupted command has added it already. It can have the address of
/// the lost node, when another machine has taken over its name.
fn added_before(cluster: &ClusterView, peer: &str, replaces: Option<u64>) -> Option<u64> {
    // An older, dead node at that address is a predecessor of the replaced one.
    let is_new = |n: &&NodeView| match replaces {
        Some(old) => n.node_id > old || n.node_id < old && (n.alive || !n.voter),
        None => true,
    };
    cluster.nodes.iter().filter(is_new).find(|n| n.peer == peer).map(|n| n.node_id)
}

/// The command that starts the new node.
fn start_line(cluster: &ClusterView, id: u64, peer: &str, replaces: Option<u64>) -> String {
    let others = cluster
        .nodes
        .iter()
        .filter(|n| Some(n.node_id) != replaces && n.node_id != id)
        .map(|n| format!("{}={}", n.node_id, n.peer));
    let peers: Vec<String> = others.chain([format!("{id}={peer}")]).collect();
    let host = peer.rsplit_once(':').map_or(peer, |(host, _)| host);
    let shards = cluster.shards.len();
    format!(
        "baton serve --node-id {id} --join --peers {} --shards {shards} --http {} \\\n    \
         --data DIR --secret-file FILE{}{}",
        shell_word(&peers.join(",")),
        shell_word(&http_address(cluster, peer, host, replaces)),
        zone_option(cluster, replaces),
        new_node_options(cluster, id, host)
    )
}

/// In a cluster with zones, the new node needs one too. A replacement keeps the spread if it has
/// its predecessor's.
fn zone_option(cluster: &ClusterView, replaces: Option<u64>) -> String {
    let replaced = cluster.nodes.iter().find(|n| Some(n.node_id) == replaces);
    match replaced.and_then(|n| n.zone.as_ref()) {
        Some(zone) => format!(" --zone {}", shell_word(zone)),
        None if cluster.nodes.iter().any(|n| n.zone.is_some()) => " --zone ZONE".into(),
        None => String::new(),
    }
}

/// The first address from port 7600 on that no remaining node uses.
fn http_address(cluster: &ClusterView, peer: &str, host: &str, replaces: Option<u64>) -> String {
    let is_taken = |address: &String| {
        // A node that is being replaced keeps its port while it runs.
        let mut others = cluster.nodes.iter().filter(|n| n.alive || Some(n.node_id) != replaces);
        address == peer || others.any(|n| n.http.as_ref() == Some(address) || n.peer == *address)
    };
    let mut addresses = (7600..=u16::MAX).map(|port| format!("{host}:{port}"));
    addresses.find(|address| !is_taken(address)).unwrap_or_default()
}

/// The options of the other nodes. The new node is added to the Kafka addresses of all nodes.
fn new_node_options(cluster: &ClusterView, id: u64, host: &str) -> String {
    let line = |option: &String| match option.strip_prefix("--kafka-advertise ") {
        Some(nodes) => {
            let port = nodes.rsplit_once(':').map_or("9092", |(_, port)| port);
            format!(" \\\n    --kafka-advertise {nodes},{id}={host}:{port}")
        }
        None => format!(" \\\n    {option}"),
    };
    cluster.new_node_options.iter().map(line).collect()
}

/// Repeats a request until the change is done, and prints each new state.
fn wait(
    api: &Api,
    mut step: impl FnMut() -> Result<NodeChangeResponse, Failure>,
) -> Result<(), Failure> {
    let mut last = String::new();
    loop {
        match step() {
            Ok(status) => {
                if status.detail != last {
                    note(api, &status.detail);
                }
                if status.done {
                    return Ok(());
                }
                last = status.detail;
            }
            // The leader may be changing, because the removed node led the cluster.
            Err(e) if e.exit == Exit::NoQuorum && last != e.message => {
                note(api, &e.message);
                last = e.message;
            }
            Err(e) if e.exit == Exit::NoQuorum => {}
            Err(e) => return Err(e),
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_api_types::ShardView;

    #[test]
    fn a_shard_without_a_quorum_is_not_drained() {
        let is_done = |leader, voters: [u64; 3]| {
            let voters = voters.to_vec();
            let shards = vec![baton_api_types::ShardView { leader, voters, ..Default::default() }];
            drain_progress(&ClusterView { shards, ..Default::default() }, 3).done
        };
        assert!(is_done(Some(1), [1, 2, 3]));
        assert!(!is_done(Some(3), [1, 2, 3]));
        assert!(!is_done(None, [1, 2, 3]));
        assert!(is_done(None, [1, 2, 4]));
    }

    #[test]
    fn a_new_node_can_have_the_address_of_the_lost_one() {
        let node = |id: u64, peer: &str| NodeView {
            node_id: id,
            peer: peer.into(),
            ..NodeView::default()
        };
        let mut cluster = ClusterView {
            nodes: vec![node(1, "n1:7700"), node(3, "n3:7700")],
            ..ClusterView::default()
        };
        assert_eq!(added_before(&cluster, "n3:7700", Some(3)), None);
        cluster.nodes.push(node(4, "n3:7700"));
        assert_eq!(added_before(&cluster, "n3:7700", Some(3)), Some(4));
        cluster.nodes[1].voter = true;
        assert_eq!(added_before(&cluster, "n3:7700", Some(4)), None, "its disk is lost too");
    }

    #[test]
    fn the_start_line_avoids_the_ports_of_other_nodes() {
        let node = NodeView { node_id: 1, http: Some("n1:7600".into()), ..NodeView::default() };
        let cluster = ClusterView { nodes: vec![node], ..ClusterView::default() };
        assert!(start_line(&cluster, 2, "n1:7701", None).contains("--http n1:7601"));
        assert!(start_line(&cluster, 2, "n1:7701", Some(1)).contains("--http n1:7600"));
    }

    #[test]
    fn the_start_line_has_a_zone_if_the_cluster_has_zones() {
        let line = |zone: Option<&str>, replaces| {
            let node = NodeView { node_id: 1, zone: zone.map(String::from), ..NodeView::default() };
            let cluster = ClusterView { nodes: vec![node], ..ClusterView::default() };
            start_line(&cluster, 2, "n2:7700", replaces)
        };
        assert!(!line(None, None).contains("--zone"));
        assert!(line(Some("a"), None).ends_with("--zone ZONE"));
        assert!(line(Some("a; b"), Some(1)).ends_with("--zone 'a; b'"));
    }

    #[test]
    fn the_start_line_names_the_remaining_nodes_and_the_new_one() {
        let node =
            |id: u64| NodeView { node_id: id, peer: format!("n{id}:7700"), ..Default::default() };
        let cluster = ClusterView {
            nodes: [1, 2, 3].map(node).to_vec(),
            shards: vec![ShardView::default(); 8],
            new_node_options: ["--insecure", "--kafka-advertise 1=k1:9092,2=k2:9092"]
                .map(String::from)
                .to_vec(),
            ..ClusterView::default()
        };
        let line = start_line(&cluster, 4, "n4:7700", Some(3));
        for part in [
            "--node-id 4 --join",
            "1=n1:7700,2=n2:7700,4=n4:7700",
            "--shards 8",
            "n4:7600",
            "--insecure",
            "--kafka-advertise 1=k1:9092,2=k2:9092,4=n4:9092",
        ] {
            assert!(line.contains(part), "{part}: {line}");
        }
    }
}
