//! A proxy holds back one request of a call until the call has returned and its change has been
//! reversed. The reversal must stand (`safety.md` 50).

use super::{
    changes::{Change, OF_GROUPS_AND_TOPICS},
    in_parallel,
    trial::Trial,
};
use baton_client::{Credentials, http::HttpClient};
use baton_process_tests::{ProcessCluster, http::boottime_ns, relay::Relay};
use baton_testkit::eventually;
use std::time::Duration;

/// Long enough for a second attempt.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Held {
    TicketRequest,
    Change,
    /// The proxy also fails all later requests, so the call cannot replace its ticket.
    ChangeInAnOutage,
}

fn is_ticket_request(line: &str) -> bool {
    line.contains("/tickets ")
}

/// Makes a call with the Rust library, which the `baton` command uses too. It may fail.
fn call(relay: &Relay, request: &str) {
    let (method, rest) = request.split_once(' ').unwrap();
    let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let http = HttpClient::new(vec![relay.servers()], &Credentials::default()).unwrap();
    let body = (!body.is_empty()).then(|| body.into());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let _ = runtime.block_on(http.call(method.parse().unwrap(), path, body, CALL_TIMEOUT));
}

fn check(cluster: &ProcessCluster, change: &Change, held: Held) {
    let servers = [0, 1].map(|node| cluster.http[node].clone());
    let trial = Trial { change, name: format!("held-{held:?}-{}", boottime_ns()), servers };
    let before = trial.execute_all(change.reversal);
    // On a busy machine, a call can time out before it sends its change.
    let relay = eventually("the proxy holds a request", || {
        let relay = Relay::start(&cluster.http[2..]);
        match held {
            Held::TicketRequest => relay.hold(is_ticket_request, false),
            _ => relay.hold(|line| !is_ticket_request(line), held == Held::ChangeInAnOutage),
        }
        call(&relay, &trial.fill_in(change.request));
        relay.holds_request().then_some(relay)
    });
    if trial.read() == before {
        trial.move_from(&before, &[change.request]);
    }
    let kept = trial.move_from(&trial.read(), change.reversal);

    let expected = if held == Held::TicketRequest { 200 } else { 428 };
    eventually("a leader answers the late request", || match relay.deliver_held() {
        503 => None,
        status => {
            assert_eq!(status, expected, "{held:?}: {}", change.request);
            Some(())
        }
    });
    assert_eq!(trial.read(), kept, "{held:?}: {}", change.request);
}

#[test]
fn reversal_stands_when_a_proxy_delivers_an_attempt_late() {
    let cluster = ProcessCluster::start("held", 2, Duration::from_secs(15));
    for held in [Held::TicketRequest, Held::Change, Held::ChangeInAnOutage] {
        in_parallel(OF_GROUPS_AND_TOPICS, |change| check(&cluster, change, held));
    }
    cluster.delete_files();
}
