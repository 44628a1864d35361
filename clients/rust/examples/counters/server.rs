//! Owns keys, and serves requests for them.

use crate::store::Store;
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
    routing::post,
};
use baton_client::{Guard, ListenerError, Lost, Member, Service, Upcoming};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{
    env,
    time::{Duration, UNIX_EPOCH},
};
use tokio::{
    net::TcpListener,
    select,
    sync::{Mutex, oneshot},
    time::{sleep, timeout},
};

type Counters = Service<Mutex<Counter>>;

#[derive(Default)]
struct Counter {
    count: i64,
    store: Option<Store>,
    /// Passes a request's error to the handler. Once it is used, `count` cannot be trusted.
    fail: Option<oneshot::Sender<ListenerError>>,
}

pub async fn serve(group: &str, port: u16) -> Result<(), ListenerError> {
    let listener = TcpListener::bind(("127.0.0.1", port)).await?;
    let address = listener.local_addr()?.to_string();
    let counters = Counters::default();
    let app = axum::Router::new().route("/count", post(respond)).with_state(counters.clone());
    let (stop, stopped) = oneshot::channel::<()>();
    let server = axum::serve(listener, app).with_graceful_shutdown(async {
        let _ = stopped.await;
    });
    let server = tokio::spawn(server.into_future());

    // After SIGTERM, the server must keep running until the member has released its keys.
    let member = Member::from_env(group).keys().address(address).prepare(load);
    let result =
        member.work(move |guard, counter| own(guard, counter, counters.clone())).run().await;
    drop(stop);
    let _ = timeout(Duration::from_secs(3), server).await;
    Ok(result?)
}

/// Runs while the previous owner is still serving the key.
async fn load(upcoming: Upcoming) -> Result<Counter, ListenerError> {
    let mut counter = Counter::default();
    if let Some(url) = env::var("DATABASE_URL").ok().filter(|url| !url.is_empty()) {
        let row = format!("{}/{}", upcoming.group(), upcoming.key().unwrap_or_default());
        let store = Store::connect(&url, row).await?;
        counter.count = store.read().await?;
        counter.store = Some(store);
    }
    Ok(counter)
}

/// The handler. If it fails, Baton shows the error, and the library loads the counter again.
async fn own(guard: Guard, mut counter: Counter, counters: Counters) -> Result<(), ListenerError> {
    if let Some(store) = &counter.store {
        store.register(&guard).await?;
        counter.count = store.read().await?; // The previous owner has written since `load`.
    }
    let (fail, failure) = oneshot::channel();
    counter.fail = Some(fail);
    counters.publish(&guard, Mutex::new(counter));
    select! {
        () = guard.ended() => Ok(()),
        Ok(error) = failure => Err(error),
    }
}

#[derive(Deserialize)]
struct CountQuery {
    key: String,
    /// Simulates slow work.
    #[serde(default)]
    delay_ms: u64,
}

async fn respond(
    State(counters): State<Counters>,
    Query(query): Query<CountQuery>,
) -> Result<Json<Value>, StatusCode> {
    // axum drops this future if the caller disconnects. A task finishes its write regardless.
    let task = tokio::spawn(count(counters, query));
    task.await.unwrap_or(Err(StatusCode::INTERNAL_SERVER_ERROR))
}

async fn count(counters: Counters, query: CountQuery) -> Result<Json<Value>, StatusCode> {
    // The key is not released until `request` is dropped.
    let request = counters.serve(&query.key).map_err(|_| StatusCode::MISDIRECTED_REQUEST)?;
    let started_ms = now_ms();
    sleep(Duration::from_millis(query.delay_ms)).await;

    let mut counter = request.lock().await;
    if counter.fail.is_none() {
        return Err(StatusCode::MISDIRECTED_REQUEST);
    }
    if let Err(error) = increment(&mut counter, request.guard()).await {
        // After `Lost`, nothing was written, so the caller can retry at the new owner.
        let status = if error.is::<Lost>() {
            StatusCode::MISDIRECTED_REQUEST
        } else {
            StatusCode::INTERNAL_SERVER_ERROR
        };
        if let Some(fail) = counter.fail.take() {
            let _ = fail.send(error);
        }
        return Err(status);
    }
    Ok(Json(json!({
        "key": query.key,
        "count": counter.count,
        "token": request.guard().token(),
        "started_ms": started_ms,
        "finished_ms": now_ms(),
    })))
}

async fn increment(counter: &mut Counter, guard: &Guard) -> Result<(), ListenerError> {
    guard.check()?;
    if let Some(store) = &counter.store {
        store.write(guard, counter.count + 1).await?;
    }
    counter.count += 1;
    Ok(())
}

fn now_ms() -> u128 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()
}
