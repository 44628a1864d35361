//! The options of a member.

use crate::{
    backoff::Backoff, callbacks::Listener, context::EventHook, credentials::Credentials,
    error::Error, event::Event, http::HttpClient, join_options::JoinOptions, machine::Config,
};
use std::{path::PathBuf, sync::Arc, time::Duration};

/// Settings of a member.
pub struct Builder<L> {
    pub(crate) settings: Settings,
    pub(crate) listener: L,
}

pub(crate) struct Settings {
    pub nodes: Vec<String>,
    pub credentials: Credentials,
    pub token_file: Option<PathBuf>,
    pub cluster: Option<String>,
    pub trusts_one_address: bool,
    pub group: String,
    pub member_id: Option<String>,
    pub config: Config,
    pub join_options: JoinOptions,
    pub leave_timeout: Duration,
    pub shutdown_timeout: Duration,
    pub finish_timeout: Option<Duration>,
    pub prepare_concurrency: usize,
    pub stall_timeout: Duration,
    pub progress_timeout: Option<Duration>,
    pub backoff: Backoff,
    pub hook: Option<EventHook>,
    pub logs_to_stderr: bool,
}

impl Settings {
    pub fn new(nodes: Vec<String>, group: String) -> Settings {
        let config = Config {
            member_id: String::new(),
            member_id_is_random: true,
            topics: Vec::new(),
            rebalance_timeout_ms: 60_000,
            instance_id: None,
            rack: None,
            assignor: None,
            predecessor_dead: false,
            long_poll_ms: 0,
            request_timeout_ms: 1_500,
            self_fencing: true,
        };
        Settings {
            nodes,
            credentials: Credentials::default(),
            token_file: None,
            cluster: None,
            trusts_one_address: false,
            group,
            member_id: None,
            config,
            join_options: JoinOptions::default(),
            leave_timeout: Duration::from_secs(5),
            // Kubernetes kills a process 30 s after SIGTERM.
            shutdown_timeout: Duration::from_secs(25),
            finish_timeout: None,
            prepare_concurrency: 4,
            stall_timeout: Duration::from_secs(30),
            progress_timeout: None,
            backoff: Backoff::default(),
            hook: None,
            logs_to_stderr: false,
        }
    }

    pub fn http(&self) -> Result<HttpClient, Error> {
        let mut http = HttpClient::new(self.nodes.clone(), &self.credentials)?.staying();
        if let Some(id) = &self.cluster {
            http = http.with_cluster(id)?;
        }
        if self.trusts_one_address {
            http = http.trusting_one_address();
        }
        if let Some(path) = &self.token_file {
            http = http.with_token_file(path.clone())?;
        }
        Ok(http)
    }
}

impl<L> Builder<L> {
    /// Sets the credentials for a cluster with TLS or authentication.
    pub fn credentials(mut self, credentials: Credentials) -> Self {
        self.settings.credentials = credentials;
        self
    }
    /// Reads the API token from this file for each request, so that it can be rotated. It overrides
    /// the API token in the credentials.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.settings.token_file = Some(path.into());
        self
    }
    /// Uses only the cluster with this id, which `baton cluster` shows. The member then does not
    /// switch to a restored or recreated cluster, which has a different id.
    pub fn cluster(mut self, id: impl Into<String>) -> Self {
        self.settings.cluster = Some(id.into());
        self
    }
    /// For the built-in addresses of the `baton` command, of which only one may be in use.
    #[doc(hidden)]
    pub fn trust_one_address(mut self, on: bool) -> Self {
        self.settings.trusts_one_address = on;
        self
    }
    /// The topics to subscribe to.
    pub fn topics<S: Into<String>>(mut self, topics: impl IntoIterator<Item = S>) -> Self {
        self.settings.config.topics = topics.into_iter().map(Into::into).collect();
        self
    }
    /// Subscribes to the group's named keys, instead of or in addition to topics.
    pub fn keys(mut self) -> Self {
        self.settings.join_options.keys = true;
        self
    }
    /// Serves the keys of these pools, instead of those of the pool `default`. It needs
    /// [`keys`](Self::keys).
    pub fn pools<S: Into<String>>(mut self, pools: impl IntoIterator<Item = S>) -> Self {
        self.settings.join_options.pools = Some(pools.into_iter().map(Into::into).collect());
        self
    }
    /// Makes the group's name its only key, so that the work runs in exactly one process. The member
    /// stops if the group has other keys.
    pub fn singleton(mut self) -> Self {
        self.settings.join_options.singleton = true;
        self.keys()
    }
    /// The address at which this process serves requests, for example `10.0.3.4:8080`. Routers
    /// return this text.
    pub fn address(mut self, address: impl Into<String>) -> Self {
        self.settings.join_options.address = Some(address.into());
        self
    }
    /// Sets a fixed member id. The default, a new `HOST-PID-RANDOM` at each start, suits most
    /// workers.
    pub fn member_id(mut self, id: impl Into<String>) -> Self {
        self.settings.member_id = Some(id.into());
        self
    }
    /// Time limit for `on_revoked`, 1 s to 1 h; default 60 s.
    pub fn rebalance_timeout(mut self, limit: Duration) -> Self {
        self.settings.config.rebalance_timeout_ms = limit.as_millis() as u64;
        self
    }
    /// Makes the member static: after it has left, its partitions wait one session for a process with
    /// the same id.
    pub fn instance_id(mut self, id: impl Into<String>) -> Self {
        self.settings.config.instance_id = Some(id.into());
        self
    }
    /// The process's zone, for the `rack-aware` assignor.
    pub fn rack(mut self, rack: impl Into<String>) -> Self {
        self.settings.config.rack = Some(rack.into());
        self
    }
    /// The assignor that the member votes for, such as `load`. The default is the server's.
    pub fn assignor(mut self, name: impl Into<String>) -> Self {
        self.settings.config.assignor = Some(name.into());
        self
    }
    /// States that every earlier process with this member id is dead. The join then does not wait
    /// for its session to expire.
    pub fn predecessor_dead(mut self, dead: bool) -> Self {
        self.settings.config.predecessor_dead = dead;
        self
    }
    /// Enables long polls: the server delays a response until something changes, at most this long
    /// and at most a fifth of the lease. Long polls speed up rebalances, and quick takeover after a
    /// crash requires them. Off by default; [`Member::from_env`](crate::Member::from_env) enables
    /// them.
    pub fn long_poll(mut self, wait: Duration) -> Self {
        self.settings.config.long_poll_ms = wait.as_millis() as u64;
        self
    }
    /// Time limit for one attempt of a heartbeat; default 1.5 s.
    pub fn request_timeout(mut self, limit: Duration) -> Self {
        self.settings.config.request_timeout_ms = (limit.as_millis() as u64).max(1);
        self
    }
    /// Time limit for the leave request and its retries; default 5 s.
    pub fn leave_timeout(mut self, limit: Duration) -> Self {
        self.settings.leave_timeout = limit;
        self
    }
    /// The time that `run` gives the handlers to return after a signal; default 25 s.
    pub fn shutdown_timeout(mut self, limit: Duration) -> Self {
        self.settings.shutdown_timeout = limit;
        self
    }
    /// How much of the shutdown timeout is reserved for handlers to finish; default 40 %, at most
    /// 10 s. Before that, a leaving member with [`prepare`](Builder::prepare) keeps working until
    /// its successors are prepared.
    pub fn finish_timeout(mut self, limit: Duration) -> Self {
        self.settings.finish_timeout = Some(limit);
        self
    }
    /// How many upcoming partitions are [prepared](Builder::prepare) at a time; default 4.
    pub fn prepare_concurrency(mut self, limit: usize) -> Self {
        self.settings.prepare_concurrency = limit;
        self
    }
    /// The maximum number of partitions and keys that this member owns. A partition stays unowned
    /// if no member has room for it.
    pub fn max_partitions(mut self, limit: u32) -> Self {
        self.settings.join_options.max_partitions = Some(limit);
        self
    }
    /// If the program's runtime runs no task for this long, the member stops renewing its lease, and
    /// others take over; default 30 s.
    pub fn stall_timeout(mut self, limit: Duration) -> Self {
        self.settings.stall_timeout = limit;
        self
    }
    /// Gives up a partition if its [handler](Self::work) runs this long without calling
    /// [`Guard::progress`](crate::Guard::progress). Time spent in `prepare` does not count. Off by
    /// default.
    pub fn progress_timeout(mut self, limit: Duration) -> Self {
        self.settings.progress_timeout = Some(limit);
        self
    }
    /// The longest pause before a failed `work`, `prepare` or `on_assigned` is called again; default
    /// 10 s. Pauses start at 1 s and double, and jitter shortens each by up to a fifth.
    pub fn max_backoff(mut self, limit: Duration) -> Self {
        self.settings.backoff.max = limit;
        self
    }
    /// Sets a function that receives every event. It runs on the lease thread and must not block.
    pub fn on_event(mut self, hook: impl Fn(&Event) + Send + Sync + 'static) -> Self {
        self.settings.hook = Some(Arc::new(hook));
        self
    }
    /// With false the member ignores its deadline. Only for tests that show why it must not.
    #[doc(hidden)]
    pub fn self_fencing(mut self, on: bool) -> Self {
        self.settings.config.self_fencing = on;
        self
    }
    /// The first pause after a partition could not be prepared. Only for tests, which are faster
    /// with a short one.
    #[doc(hidden)]
    pub fn retry_pause(mut self, pause: Duration) -> Self {
        self.settings.backoff.first = pause;
        self
    }
}

impl<L: Listener> Builder<L> {
    /// Sets the listener for assignment changes. It replaces `prepare` and `work`.
    pub fn listener<M: Listener>(mut self, listener: M) -> Builder<M> {
        self.settings.join_options.prepares = false;
        Builder { settings: self.settings, listener }
    }
}
