//! Finds the process that owns a key, to send it a request.

mod routes;

use crate::{
    admin::read,
    builder::Settings,
    callbacks::ListenerError,
    credentials::Credentials,
    error::Error,
    http::{HttpClient, Method, escape},
    lease_thread::Task,
    log::{Log, with_sources},
    member::Member,
    service::NotOwner,
};
use baton_api_types::{KeyHash, Problem, Route, RoutesResponse, code};
use routes::Routes;
use std::{io, iter::successors, path::PathBuf, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

/// The pause before a retry doubles from the first value to the second, for each owner.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// Settings of a router.
pub struct RouterBuilder {
    settings: Settings,
    topic: Option<(String, KeyHash)>,
    timeout: Duration,
}

impl RouterBuilder {
    /// Routes to the partitions of this topic, by the hash of the key, instead of to named keys.
    pub fn topic(mut self, topic: impl Into<String>, hash: KeyHash) -> Self {
        self.topic = Some((topic.into(), hash));
        self
    }
    /// How long `address` and `call` wait and retry. The default of 30 s outlasts the session of a
    /// crashed owner.
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.timeout = limit;
        self
    }
    /// See [`Builder::credentials`](crate::Builder::credentials).
    pub fn credentials(mut self, credentials: Credentials) -> Self {
        self.settings.credentials = credentials;
        self
    }
    /// See [`Builder::token_file`](crate::Builder::token_file).
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.settings.token_file = Some(path.into());
        self
    }
    /// See [`Builder::cluster`](crate::Builder::cluster).
    pub fn cluster(mut self, id: impl Into<String>) -> Self {
        self.settings.cluster = Some(id.into());
        self
    }
    /// Starts the router on the current runtime.
    pub async fn spawn(self) -> Result<Router, Error> {
        let RouterBuilder { settings, topic, timeout } = self;
        let http = settings.http()?;
        let query = topic.iter().map(|(t, _)| format!("topic={}&", escape(t))).collect::<String>();
        let path = format!("/v1/groups/{}/routes?{query}", escape(&settings.group));
        let (sender, routes) = watch::channel(Routes::new(topic.as_ref().map(|(_, hash)| *hash)));
        let log = Log::new(&settings.group, false);
        let task = Task(tokio::spawn(routes::follow(http.clone(), path.clone(), sender, log)));
        Ok(Router { group: settings.group, http, path, routes, timeout, _task: task })
    }
}

/// Knows the owners of a group's keys, and follows their changes until it is dropped.
pub struct Router {
    group: String,
    http: HttpClient,
    /// Ends with `?` or `&`.
    path: String,
    routes: watch::Receiver<Routes>,
    timeout: Duration,
    _task: Task<()>,
}

#[derive(PartialEq)]
struct Owner {
    member: String,
    address: String,
}

impl Router {
    /// Configures a router for `group`. `nodes` are the HTTP addresses of one or more nodes.
    pub fn builder<S: Into<String>>(
        nodes: impl IntoIterator<Item = S>,
        group: impl Into<String>,
    ) -> RouterBuilder {
        Router::with(Member::builder(nodes, group).settings)
    }
    /// Configures a router from the environment, like [`Member::from_env`].
    pub fn from_env(group: impl Into<String>) -> RouterBuilder {
        Router::with(Member::from_env(group).settings)
    }
    fn with(settings: Settings) -> RouterBuilder {
        RouterBuilder { settings, topic: None, timeout: Duration::from_secs(30) }
    }

    /// The address of the key's owner. Waits while the key has none. If the group does not have the
    /// key, [`Error::code`] is `UNKNOWN_KEY`.
    pub async fn address(&self, key: &str) -> Result<String, Error> {
        Ok(self.find(key, Instant::now()).await?.address)
    }

    /// Calls `send` with the address of the key's owner, and returns its result. Retries until the
    /// timeout if the error or one of its sources is [`NotOwner`] or a connection error. A request
    /// can therefore arrive twice after a broken connection. `send` must enforce its own timeout.
    pub async fn call<T, F>(
        &self,
        key: &str,
        mut send: impl FnMut(String) -> F,
    ) -> Result<T, ListenerError>
    where
        F: Future<Output = Result<T, ListenerError>>,
    {
        let (began, mut pause) = (Instant::now(), PAUSES.0);
        let mut tried = None;
        loop {
            let owner = self.find(key, began).await?;
            if tried.as_ref() != Some(&owner) {
                pause = PAUSES.0;
            }
            let route = self.routes.borrow().get(key);
            let error = match send(owner.address.clone()).await {
                Err(error) if is_misdirected(&*error) => error,
                result => return result,
            };
            self.wait_for_change(key, &route, pause.min(self.time_left(began))).await;
            if self.time_left(began).is_zero() {
                let state = self.describe_failure(key, &owner, &*error);
                let text =
                    format!("no owner of {key:?} responded within {:?}: {state}", self.timeout);
                return Err(io::Error::new(io::ErrorKind::TimedOut, text).into());
            }
            pause = (2 * pause).min(PAUSES.1);
            tried = Some(owner);
        }
    }

    async fn find(&self, key: &str, began: Instant) -> Result<Owner, Error> {
        loop {
            let known = self.routes.borrow().get(key);
            let route = match known.clone() {
                Some(route) => route,
                None => self.look_up(key, self.time_left(began)).await?,
            };
            if let Some(owner) = route.member_id {
                let address = route.address.ok_or_else(|| {
                    Error::Invalid(format!(
                        "{owner:?} owns {key:?}, but has no address: set its `address` option"
                    ))
                })?;
                return Ok(Owner { member: owner, address });
            }
            self.wait_for_change(key, &known, PAUSES.1.min(self.time_left(began))).await;
            if self.time_left(began).is_zero() {
                let route = self.routes.borrow().get(key).unwrap_or(route);
                let (state, action) = self.describe_unowned(key, &route);
                let text = format!("{key:?} {state} (waited for {:?})", self.timeout);
                return Err(Error::Refused(Box::new(Problem {
                    action,
                    ..Problem::new(code::UNAVAILABLE, text)
                })));
            }
        }
    }

    /// The state of a key without an owner, and what to do about it.
    fn describe_unowned(&self, key: &str, route: &Route) -> (&str, String) {
        let group = quote(&self.group);
        if route.suspended {
            ("is suspended", format!("Resume it with `baton keys resume {group} {}`.", quote(key)))
        } else {
            ("has no owner", format!("Run `baton group why {group}`."))
        }
    }

    /// The state of a key after the last attempt, which went to `tried`.
    fn describe_failure(
        &self,
        key: &str,
        tried: &Owner,
        error: &(dyn std::error::Error + 'static),
    ) -> String {
        let current = self.routes.borrow().get(key);
        if let Some(route) = current.as_ref().filter(|r| r.suspended || r.member_id.is_none()) {
            let (state, action) = self.describe_unowned(key, route);
            return format!("the key {state}. {action}");
        }
        if let Some(new) =
            current.and_then(|route| route.member_id).filter(|id| *id != tried.member)
        {
            return format!("the key has moved to member {new:?} since the last attempt");
        }
        let owner = format!("its owner {:?} at {:?}", tried.member, tried.address);
        if successors(Some(error), |e| e.source()).any(|e| e.is::<NotOwner>()) {
            return format!(
                "{owner} refuses it. The handler may be loading or failing, or the lease may have \
                 expired. Run `baton group why {}`.",
                quote(&self.group)
            );
        }
        format!("{owner} cannot be reached: {}", with_sources(error))
    }

    /// Asks for a key that the table lacks, because it may be new.
    async fn look_up(&self, key: &str, limit: Duration) -> Result<Route, Error> {
        let hash = self.routes.borrow().hash;
        let query = if hash == Some(KeyHash::Crc32) { "&hash=crc32" } else { "" };
        let path = format!("{}key={}{query}", self.path, escape(key));
        match self.http.call(Method::GET, &path, None, limit).await {
            Ok(reply) => Ok(read::<RoutesResponse>(&reply)?.routes.pop().unwrap_or_default()),
            Err(e) if e.code() != Some(code::UNKNOWN_GROUP) => Err(e),
            Err(_) if hash.is_some() => Ok(Route::default()),
            Err(_) => {
                let text = format!("the group does not exist, so it has no key {key:?}");
                Err(Error::Refused(Box::new(Problem::new(code::UNKNOWN_KEY, text))))
            }
        }
    }

    async fn wait_for_change(&self, key: &str, route: &Option<Route>, limit: Duration) {
        let mut routes = self.routes.clone();
        let _ = timeout(limit, routes.wait_for(|routes| routes.get(key) != *route)).await;
    }

    fn time_left(&self, began: Instant) -> Duration {
        self.timeout.saturating_sub(began.elapsed())
    }
}

/// Quotes a name for a shell command in a message.
fn quote(name: &str) -> String {
    // No shell word can contain a NUL.
    shlex::try_quote(name).map_or_else(|_| format!("{name:?}"), String::from)
}

/// Whether another attempt may reach the owner.
fn is_misdirected(error: &(dyn std::error::Error + 'static)) -> bool {
    use io::ErrorKind::*;
    successors(Some(error), |e| e.source()).any(|e| {
        let kind = e.downcast_ref::<io::Error>().map(io::Error::kind);
        let http = e.downcast_ref::<hyper::Error>();
        e.is::<NotOwner>()
            || http.is_some_and(|e| e.is_incomplete_message() || e.is_canceled() || e.is_closed())
            || matches!(kind, Some(ConnectionRefused | ConnectionReset | ConnectionAborted))
            || matches!(kind, Some(BrokenPipe | UnexpectedEof | NotConnected | TimedOut))
            || matches!(kind, Some(HostUnreachable | NetworkUnreachable))
    })
}
