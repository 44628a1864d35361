//! Work that is completed although its caller may give up.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};

/// Runs in the task of its caller: to wake a task of its own takes longer than the work. If it is
/// dropped before its end, a new task completes it.
pub struct Completed<T: Send + 'static>(Option<Pin<Box<dyn Future<Output = T> + Send>>>);

impl<T: Send + 'static> Completed<T> {
    pub fn new(work: impl Future<Output = T> + Send + 'static) -> Self {
        // When a simulated process is killed, its futures are dropped and must not go on.
        #[cfg(madsim)]
        let work = async move {
            match tokio::spawn(work).await {
                Ok(result) => result,
                Err(_) => std::future::pending().await,
            }
        };
        Self(Some(Box::pin(work)))
    }
}

impl<T: Send + 'static> Future for Completed<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        // Taken out, because a future that has panicked must not go on.
        let Some(mut work) = self.0.take() else { return Poll::Pending };
        let result = work.as_mut().poll(context);
        if result.is_pending() {
            self.0 = Some(work);
        }
        result
    }
}

#[cfg(not(madsim))]
impl<T: Send + 'static> Drop for Completed<T> {
    fn drop(&mut self) {
        if let (Some(work), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(work);
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn work_goes_on_without_its_caller() {
        assert_eq!(Completed::new(async { 5 }).await, 5);
        let (sender, receiver) = oneshot::channel();
        let (resume, resumed) = oneshot::channel();
        let slow = Completed::new(async move { sender.send(resumed.await.expect("resumed")) });
        assert!(slow.now_or_never().is_none());
        resume.send(7).expect("the work still waits");
        assert_eq!(receiver.await, Ok(7));
    }
}
