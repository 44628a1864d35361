//! Requests to the HTTP API, and the exit codes of their failures.

use crate::{
    servers,
    text::{printable, printable_json},
    unreachable, words,
};
use baton_api_types::{ClusterView, Page, Problem, code, parse_hex128};
use baton_client::{
    Credentials, Error,
    http::{Download, HttpClient, Method, Reply, escape},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use std::{
    io::IsTerminal,
    path::PathBuf,
    sync::{
        Once,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

/// Time for a request, including retries on other nodes.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The longest pause within a large response.
const STALL: Duration = Duration::from_secs(60);

/// Exit codes of the operator commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    Success = 0,
    Failed = 1,
    /// The arguments are wrong, whatever the state of the cluster.
    Usage = 2,
    /// The cluster is not healthy, or the group is stuck.
    Unhealthy = 3,
    NotFound = 4,
    /// No node can serve the request.
    NoQuorum = 5,
}

impl Exit {
    pub const HELP: &str = "Exit codes: 0 success, 1 failure, 2 usage error, 3 unhealthy or stuck, \
                            4 not found, 5 no quorum";
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub exit: Exit,
    pub message: String,
    /// The API's error code, if a node refused the request.
    pub code: Option<String>,
}

impl Failure {
    pub fn with_exit(exit: Exit, message: impl Into<String>) -> Failure {
        Failure { exit, message: message.into(), code: None }
    }

    pub fn new(message: impl Into<String>) -> Failure {
        Failure::with_exit(Exit::Failed, message)
    }

    pub fn usage(message: impl Into<String>) -> Failure {
        Failure::with_exit(Exit::Usage, message)
    }

    /// Keeps the field names and the advice of the API, which fit a worker.
    pub fn of_worker(e: Error) -> Failure {
        let exit = match &e {
            Error::Refused(p) => exit_of(p),
            Error::Unreachable(_) => Exit::NoQuorum,
            _ => Exit::Failed,
        };
        let code = e.code().map(String::from);
        let message = match e {
            Error::Refused(p) if p.code == code::UNAUTHENTICATED => {
                format!("{}; set --token-file, BATON_TOKEN_FILE or BATON_TOKEN", p.detail)
            }
            // The problem tells a member what to do, not an operator.
            Error::Refused(p) if p.code == code::UNKNOWN_MEMBER => {
                "the member is not in the group: `baton group describe GROUP` lists them".into()
            }
            Error::Refused(p) => format!("{}. {}", p.detail.trim_end_matches('.'), p.action),
            e => e.to_string(),
        };
        Failure { exit, message: printable(&message), code }
    }

    /// Prints one line of JSON to standard error, where no script can take it for a result.
    pub fn print_json(&self) {
        let Failure { exit, message, code } = self;
        let json = serde_json::json!({"error": message, "code": code, "exit_code": *exit as u8});
        crate::output::print_note(&printable_json(&json.to_string()));
    }
}

impl From<Error> for Failure {
    fn from(e: Error) -> Failure {
        if let Error::Refused(p) = &e
            && let Some(message) = words::of_the_command_line(p)
        {
            let code = Some(p.code.clone());
            return Failure { exit: exit_of(p), message: printable(&message), code };
        }
        Failure::of_worker(e)
    }
}

fn exit_of(p: &Problem) -> Exit {
    match p.code.as_str() {
        code::UNAVAILABLE | code::NOT_READY => Exit::NoQuorum,
        _ if p.status == 404 => Exit::NotFound,
        _ => Exit::Failed,
    }
}

/// How to format the result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Human-readable text
    #[default]
    Table,
    /// Machine-readable: the API response, or what changed
    Json,
}

impl Format {
    /// The format that a command line asks for. clap cannot tell, because it stops at the first
    /// usage error.
    pub fn of_arguments(argv: &[String]) -> Format {
        let words: Vec<&str> = argv.iter().map(String::as_str).take_while(|w| *w != "--").collect();
        let is_json = words.windows(2).any(|pair| {
            matches!(
                pair,
                ["-o" | "--output", "json"] | [_, "-ojson" | "-o=json" | "--output=json"]
            )
        });
        if is_json { Format::Json } else { Format::Table }
    }
}

/// How to authenticate, and which nodes to trust.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Security {
    /// CA certificate (PEM) to verify the nodes with, if they use TLS
    #[arg(long, global = true, env = "BATON_CA", value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// File containing your API token; alternatively, put the token itself in BATON_TOKEN
    #[arg(long, global = true, env = "BATON_TOKEN_FILE", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Connect only to the cluster with this id, as shown by `baton cluster`
    #[arg(long, global = true, env = "BATON_CLUSTER", value_name = "ID", value_parser = cluster_id)]
    pub cluster: Option<String>,
}

fn cluster_id(text: &str) -> Result<String, &'static str> {
    let id = parse_hex128(text).map(|_| text.to_string());
    id.ok_or("expected the 32 hexadecimal digits that `baton cluster` shows")
}

/// A client that stays with one cluster: with `cluster`, or else with the one that its addresses
/// agree on.
pub fn http_client(
    servers: Vec<String>,
    credentials: &Credentials,
    cluster: Option<&str>,
) -> Result<HttpClient, Error> {
    let http = HttpClient::new(servers, credentials)?.staying().reporting_full_budget();
    match cluster {
        Some(id) => http.with_cluster(id),
        None => Ok(http),
    }
}

impl Security {
    /// Reads the token. It is no option, because other users can see those of a process.
    pub fn credentials(&self) -> Result<Credentials, Failure> {
        let token = match &self.token_file {
            Some(file) => Some(baton_client::read_text(file).map_err(|e| {
                Failure::new(format!("cannot read the token in {}: {e}", file.display()))
            })?),
            None => std::env::var("BATON_TOKEN").ok().filter(|t| !t.is_empty()),
        };
        Ok(Credentials { ca: self.ca.clone(), token })
    }
}

/// Which cluster to ask, and how to print the result.
#[derive(Clone, Debug, clap::Args)]
pub struct Connection {
    /// HTTP addresses of one or more nodes
    #[arg(
        long,
        global = true,
        env = "BATON_SERVERS",
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        value_parser = servers::address,
        default_value = "127.0.0.1:7600"
    )]
    pub servers: Vec<String>,
    #[command(flatten)]
    pub security: Security,
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    pub output: Format,
}

/// A blocking client for the API.
pub struct Api {
    http: HttpClient,
    credentials: Credentials,
    runtime: tokio::runtime::Runtime,
    pub servers: Vec<String>,
    pub json: bool,
    notice: Once,
    /// A read has found no node with a quorum.
    is_outdated: AtomicBool,
}

impl Api {
    pub fn new(c: Connection) -> Result<Api, Failure> {
        let credentials = c.security.credentials()?;
        Api::with_credentials(c, credentials)
    }

    /// For a command with several clients. It reads its token once, because the file may be a pipe.
    pub fn with_credentials(c: Connection, credentials: Credentials) -> Result<Api, Failure> {
        let servers = c.servers;
        servers::check(&servers, c.security.ca.is_some()).map_err(Failure::usage)?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|e| Failure::new(format!("cannot start the async runtime: {e}")))?;
        let http = http_client(servers.clone(), &credentials, c.security.cluster.as_deref())?;
        Ok(Api {
            http,
            credentials,
            runtime,
            servers,
            json: c.output == Format::Json,
            notice: Once::new(),
            is_outdated: AtomicBool::new(false),
        })
    }

    /// Omits the notice that no node can be reached, for a caller that expects outages.
    pub fn quiet(self) -> Api {
        self.notice.call_once(|| {});
        self
    }

    /// Runs a command, and warns if it has shown outdated data.
    pub fn run_command(
        connection: Connection,
        command: impl FnOnce(&Api) -> Result<Exit, Failure>,
    ) -> Result<Exit, Failure> {
        let api = Api::new(connection)?;
        let result = command(&api);
        // After a failure, a script may parse all of standard error as JSON.
        if api.is_outdated.load(Relaxed) && (result.is_ok() || !api.json) {
            crate::output::print_error(
                "warning: the result may be outdated, because no node with a quorum responded; \
                 run `baton health`",
            );
        }
        result
    }

    /// As [`run_command`](Self::run_command), for a command that shows whichever cluster responds.
    pub fn run_report(
        connection: Connection,
        report: impl FnOnce(&Api) -> Result<Exit, Failure>,
    ) -> Result<Exit, Failure> {
        Api::run_command(connection, |api| {
            let warning = api.run(servers::choose_for_report(&api.http));
            let result = report(api);
            if let Some(warning) = warning.filter(|_| result.is_ok() || !api.json) {
                crate::output::print_error(&warning);
            }
            result
        })
    }

    /// Sends a request. Retries it, also on the other nodes, if that does no harm.
    pub fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&impl Serialize>,
    ) -> Result<Reply, Failure> {
        let body = body.map(serialize).transpose()?;
        Ok(self.run(self.http.call(method, path, body, TIMEOUT))?)
    }

    /// As [`call`](Self::call), with a time limit that grows with the body.
    pub fn call_slowly(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<Reply, Failure> {
        Ok(self.run(self.http.call_slowly(method, path, serialize(body)?))?)
    }

    /// Runs a request, and warns of addresses that lead to another cluster.
    fn run<T>(&self, request: impl Future<Output = T>) -> T {
        let result = self.runtime.block_on(async {
            let mut request = std::pin::pin!(request);
            tokio::select! { biased;
                result = &mut request => result,
                () = self.report_if_unreachable() => request.await,
            }
        });
        for warning in self.http.take_warnings() {
            crate::output::print_error(&format!("warning: {warning}"));
        }
        result
    }

    /// Says once that no node can be reached, unless a script may parse standard error as JSON.
    async fn report_if_unreachable(&self) {
        if !self.notice.is_completed() && (!self.json || std::io::stderr().is_terminal()) {
            let text = unreachable::wait_for_notice(&self.servers, &self.credentials).await;
            self.notice.call_once(|| crate::output::print_error(&text));
        }
    }

    /// The response to a GET request.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        Ok(self.get_with_revision(path)?.0)
    }

    /// As [`get`](Self::get), with the revision of topics and settings if the node reports it.
    pub fn get_with_revision<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<(T, Option<u64>), Failure> {
        let (reply, freshness) = self.run(self.http.read(path, TIMEOUT));
        self.is_outdated.fetch_or(freshness.is_outdated, Relaxed);
        Ok((parse(&reply?)?, freshness.meta_revision))
    }

    /// As [`get`](Self::get), with time for a large response.
    pub fn get_slowly<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        parse(&self.run(self.http.call_slowly(Method::GET, path, Vec::new()))?)
    }

    /// The items of all pages of a list. `query` is empty or ends with `&`.
    pub fn get_all<T: DeserializeOwned>(&self, path: &str, query: &str) -> Result<Vec<T>, Failure> {
        let (mut items, mut page) = (Vec::new(), String::new());
        loop {
            let next: Page<T> = self.get(&format!("{path}?{query}{page}"))?;
            items.extend(next.items);
            match next.next {
                Some(name) => page = format!("page={}", escape(&name)),
                None => return Ok(items),
            }
        }
    }

    /// Starts a GET request with a response of any size.
    pub fn download(&self, path: &str) -> Result<Download, Error> {
        self.run(self.http.download(path, TIMEOUT))
    }

    /// Passes each line of a response to `each` as it arrives, with its line break if it has one.
    pub fn read_lines(
        &self,
        mut response: Download,
        each: &mut dyn FnMut(&[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut line = Vec::new();
        let stalled = |_| Failure::new("the response has stalled; run the command again");
        while let Some(bytes) = self
            .run(async { tokio::time::timeout(STALL, response.next()).await })
            .map_err(stalled)??
        {
            for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(piece);
                if line.ends_with(b"\n") {
                    each(&line)?;
                    line.clear();
                }
            }
        }
        if line.is_empty() { Ok(()) } else { each(&line) }
    }

    /// Sends a request without a response body.
    pub fn send(&self, method: Method, path: &str) -> Result<(), Failure> {
        self.call(method, path, None::<&()>).map(drop)
    }

    /// Prints the response to a GET request as JSON.
    pub fn print_json(&self, path: &str) -> Result<Exit, Failure> {
        print_json(&self.get::<Value>(path)?);
        Ok(Exit::Success)
    }

    /// Succeeds if this node is ready within `limit`. The error says why it is not.
    ///
    /// An address that the cluster names can be out of reach from here, for example behind a
    /// balancer. Then the other nodes say whether the node answers them.
    pub fn readiness(&self, server: &str, limit: Duration) -> Result<(), Failure> {
        let is_given = self.servers.iter().any(|s| s == server);
        let has_tls = self.servers.iter().any(|s| s.starts_with("https://"));
        let scheme = if has_tls && !is_given { "https://" } else { "" };
        let (address, cluster) = (format!("{scheme}{server}"), self.http.cluster());
        let http = http_client(vec![address], &self.credentials, cluster.as_deref())?;
        match self.runtime.block_on(http.call(Method::GET, "/readyz", None, limit)) {
            Ok(_) => Ok(()),
            Err(e) if is_given || matches!(e, Error::Refused(_)) => Err(e.into()),
            Err(_) if self.is_alive(server) => Ok(()),
            Err(e) => Err(e.into()),
        }
    }

    /// Whether the node that advertises this address answers the other nodes.
    fn is_alive(&self, server: &str) -> bool {
        let cluster = self.get::<ClusterView>("/v1/cluster");
        let mut nodes = cluster.into_iter().flat_map(|c| c.nodes);
        nodes.any(|n| n.alive && n.http.as_deref() == Some(server))
    }
}

fn serialize(body: &impl Serialize) -> Result<Vec<u8>, Failure> {
    serde_json::to_vec(body).map_err(|e| Failure::new(format!("cannot write the request: {e}")))
}

pub fn parse<T: DeserializeOwned>(reply: &Reply) -> Result<T, Failure> {
    serde_json::from_slice(&reply.body)
        .map_err(|e| Failure::new(format!("cannot parse the response: {e}")))
}

pub fn print_json(value: &impl Serialize) {
    let text = serde_json::to_string_pretty(value).expect("a response can be written as JSON");
    crate::output::print(&printable_json(&text));
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use baton_api_types::NodeView;
    use std::{
        io::{Read, Write},
        net::TcpListener,
    };

    /// Starts a server that responds to each path with a status and a body. Returns its address.
    pub fn serve(respond: impl Fn(&str) -> (u16, String) + Send + 'static) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().map_while(Result::ok) {
                let mut request = [0; 4096];
                let _ = stream.read(&mut request);
                let request = String::from_utf8_lossy(&request);
                let (status, body) = respond(request.split(' ').nth(1).unwrap_or_default());
                let head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length");
                let _ =
                    stream.write_all(format!("{head}: {}\r\n\r\n{body}", body.len()).as_bytes());
            }
        });
        address
    }

    /// A balancer in front of nodes that this machine cannot reach. Returns its address.
    fn balancer(nodes: Vec<NodeView>) -> String {
        let cluster = ClusterView { nodes, ..ClusterView::default() };
        serve(move |_| (200, serde_json::to_string(&cluster).expect("JSON")))
    }

    #[test]
    fn a_node_that_is_out_of_reach_is_ready_if_the_others_hear_it() {
        let out_of_reach = baton_testkit::reserve_address();
        let readiness = |alive| {
            let node = NodeView { http: Some(out_of_reach.clone()), alive, ..NodeView::default() };
            let servers = vec![balancer(vec![node])];
            let connection =
                Connection { servers, security: Security::default(), output: Format::Table };
            let api = Api::new(connection).expect("a client");
            api.readiness(&out_of_reach, Duration::from_millis(200)).map_err(|e| e.exit)
        };
        assert_eq!(readiness(true), Ok(()));
        assert_eq!(readiness(false), Err(Exit::NoQuorum));
    }
}
