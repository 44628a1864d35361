//! Hooks for the simulated cluster, compiled only under `--cfg madsim`. The simulation decides how
//! each request of this client is delivered, and can record requests and responses.

use super::{HttpClient, Outgoing, Reply};
use crate::credentials::Credentials;
use hyper::Method;
use std::{cell::RefCell, rc::Rc, time::Duration};

/// How a request is delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// Normally.
    Carried,
    /// Not at all, without an error: the connection is half open.
    Dropped,
    /// The server processes the request, but the response is lost.
    ResponseLost,
    /// The response arrives this much later.
    Late(Duration),
}
/// A request that is about to be sent.
pub struct Sent<'a> {
    pub addr: &'a str,
    pub method: &'a Method,
    pub path: &'a str,
    pub body: Option<&'a [u8]>,
}

/// Records every request that the server may process, including retries, and the received
/// responses.
pub trait RequestRecorder {
    /// Returns a number if the response is to be recorded too.
    fn record_request(&self, sent: &Sent) -> Option<u64>;
    fn record_response(&self, number: u64, response: &Reply);
}

type Interceptor = Rc<dyn Fn(&Sent) -> Delivery>;
thread_local! {
    static INTERCEPTOR: RefCell<Option<Interceptor>> = const { RefCell::new(None) };
    static RECORDER: RefCell<Option<Rc<dyn RequestRecorder>>> = const { RefCell::new(None) };
}

/// Sets the function that decides how each request of this thread is delivered.
pub fn set_interceptor(interceptor: impl Fn(&Sent) -> Delivery + 'static) {
    INTERCEPTOR.set(Some(Rc::new(interceptor)));
}
pub(crate) fn delivery_of(sent: &Sent) -> Delivery {
    let interceptor = INTERCEPTOR.with_borrow(Clone::clone);
    interceptor.map_or(Delivery::Carried, |intercept| intercept(sent))
}
/// Sets the recorder for the requests of this thread.
pub fn set_recorder(recorder: impl RequestRecorder + 'static) {
    RECORDER.set(Some(Rc::new(recorder)));
}
pub(crate) fn record_request(sent: &Sent) -> Option<u64> {
    RECORDER.with_borrow(Clone::clone)?.record_request(sent)
}
pub(crate) fn record_response<E>(number: Option<u64>, response: &Result<Reply, E>) {
    if let (Some(number), Ok(reply), Some(recorder)) =
        (number, response, RECORDER.with_borrow(Clone::clone))
    {
        recorder.record_response(number, reply);
    }
}
/// Sends a copy of a request. Returns whether the server has accepted it.
pub async fn copy(addr: String, method: Method, path: String, body: Option<Vec<u8>>) -> bool {
    resend(addr, Outgoing::new(method, &path, body)).await
}
pub(crate) async fn resend(addr: String, request: Outgoing) -> bool {
    let Ok(http) = HttpClient::new(vec![addr.clone()], &Credentials::default()) else {
        return false;
    };
    let Outgoing { method, path, body, .. } = &request;
    record_request(&Sent { addr: &addr, method, path, body: body.as_deref() });
    let response = http.transmit(&http.target(), &request, Duration::from_secs(5)).await;
    response.is_ok_and(|reply| reply.status == 200)
}
