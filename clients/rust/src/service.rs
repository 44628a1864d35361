//! Serves requests from the state that handlers have published.

use crate::{
    guard::{Admission, Guard},
    partition::Partition,
};
use std::{
    collections::BTreeMap,
    marker::PhantomData,
    ops::Deref,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// This process cannot serve the key now. A service responds with status 421, and its caller returns
/// this error from `send` so that the router retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the process does not own the key")]
pub struct NotOwner;

/// Connects a member's handlers with the code that serves requests. Create one for each member;
/// clones share it.
///
/// Before a key is released, new requests are turned away and running ones finish. Only then is its
/// handler asked to stop. If the handler fails, its retry also waits for running requests.
///
/// ```
/// use baton_client::{Guard, ListenerError, NotOwner, Service};
///
/// async fn own(tenant: Guard, greetings: Service<String>) -> Result<(), ListenerError> {
///     greetings.publish(&tenant, format!("Hello from {tenant}"));
///     tenant.ended().await;
///     Ok(())
/// }
///
/// fn respond(greetings: &Service<String>, key: &str) -> Result<String, NotOwner> {
///     let greeting = greetings.serve(key)?; // A release waits until this is dropped.
///     Ok(greeting.to_uppercase())
/// }
/// ```
pub struct Service<T> {
    grants: Arc<Mutex<Grants>>,
    state: PhantomData<fn(T) -> T>,
}

#[derive(Default)]
struct Grants {
    guards: BTreeMap<Subject, Guard>,
    /// Released grants are forgotten when there are this many guards.
    prune_at: usize,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Key(String),
    Partition(Partition),
}

impl<T: Send + Sync + 'static> Service<T> {
    /// Admits requests for the guard's key or partition, and gives them `state`. Another call
    /// replaces the state for later requests. It stays published if the handler returns `Ok`.
    ///
    /// Returns false, and has no effect, if the release has begun or the handler has failed. Only
    /// the guards of [`work`](crate::Builder::work) can publish, not those of a listener.
    pub fn publish(&self, guard: &Guard, state: T) -> bool {
        if !guard.publish(Arc::new(state)) {
            return false;
        }
        let mut grants = self.grants();
        // Checked under the lock, so that a lost grant cannot displace its successor.
        if !guard.is_kept() {
            return false;
        }
        if grants.guards.len() >= grants.prune_at {
            grants.guards.retain(|_, guard| guard.is_kept());
            grants.prune_at = 2 * grants.guards.len();
        }
        let subject = match guard.key() {
            Some(key) => Subject::Key(key.into()),
            None => Subject::Partition(guard.partition().clone()),
        };
        grants.guards.insert(subject, guard.clone());
        true
    }

    /// Admits a request for a key, without waiting. Fails unless this process owns the key, its
    /// handler has published, and its release has not begun.
    pub fn serve(&self, key: &str) -> Result<Request<T>, NotOwner> {
        self.admit(&Subject::Key(key.into()))
    }

    /// Like [`serve`](Self::serve), for a partition of a topic.
    pub fn serve_partition(&self, topic: &str, partition: i32) -> Result<Request<T>, NotOwner> {
        self.admit(&Subject::Partition(Partition::new(topic, partition)))
    }

    fn admit(&self, subject: &Subject) -> Result<Request<T>, NotOwner> {
        let guard = self.grants().guards.get(subject).cloned().ok_or(NotOwner)?;
        let (state, admission) = guard.admit().ok_or(NotOwner)?;
        // The type differs only if another service has since published for this guard.
        let state = state.downcast().map_err(|_| NotOwner)?;
        Ok(Request { state, admission })
    }

    fn grants(&self) -> MutexGuard<'_, Grants> {
        self.grants.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Default for Service<T> {
    fn default() -> Self {
        Service { grants: Arc::default(), state: PhantomData }
    }
}

impl<T> Clone for Service<T> {
    fn clone(&self) -> Self {
        Service { grants: self.grants.clone(), state: PhantomData }
    }
}

/// A running request, which dereferences to the published state. A release waits until it is
/// dropped.
#[derive(Debug)]
#[must_use = "the key can be released as soon as the request is dropped"]
pub struct Request<T> {
    state: Arc<T>,
    admission: Admission,
}

impl<T> Request<T> {
    /// The key's guard. A request does not extend the lease, so [`check`](Guard::check) the guard
    /// before each side effect.
    pub fn guard(&self) -> &Guard {
        &self.admission.0
    }
}

impl<T> Deref for Request<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.state
    }
}
