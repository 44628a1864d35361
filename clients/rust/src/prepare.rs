//! Warm hand-over: a function that loads the state of a partition before the member gets it.

use crate::{
    builder::Builder,
    callbacks::{CallQueue, Listener, ListenerError},
    guard::Guard,
    preparations::{Load, Loaded},
    upcoming::Upcoming,
    work::{Handler, serve},
};
use futures_util::FutureExt;
use std::{future::Future, sync::Arc};

impl<L: Listener> Builder<L> {
    /// Runs this function before a partition moves here, while its current owner is still working.
    /// Call `work` next to set the handler, which receives the result as its second argument.
    ///
    /// The state is stale by then: the handler must register its fencing token at the fence, then
    /// catch up. A state is used once, and dropped if the partition does not move here. If
    /// `prepare` fails, it is called again later, and the move is postponed unless the owner is
    /// shutting down. If a partition arrives unprepared, or its handler has failed, `prepare` runs
    /// right before the handler.
    ///
    /// When the member leaves, it keeps working until its successors are prepared; see
    /// [`finish_timeout`](Self::finish_timeout).
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), baton_client::Error> {
    /// baton_client::Member::from_env("billing")
    ///     .keys()
    ///     .prepare(async |upcoming| Ok(format!("the accounts of {upcoming}")))
    ///     .work(async |tenant, accounts| {
    ///         // Register `tenant.token()` at the fence and catch up here.
    ///         println!("working on {accounts}");
    ///         tenant.ended().await;
    ///         Ok(())
    ///     })
    ///     .run()
    ///     .await
    /// # }
    /// ```
    pub fn prepare<P, R, S>(self, function: P) -> Builder<Prepare<P>>
    where
        P: Fn(Upcoming) -> R + Send + Sync + 'static,
        R: Future<Output = Result<S, ListenerError>> + Send + 'static,
        S: Send + 'static,
    {
        Builder { settings: self.settings, listener: Prepare(function) }
    }
}

/// See [`Builder::prepare`].
pub struct Prepare<P>(P);

impl<P, R, S> Builder<Prepare<P>>
where
    P: Fn(Upcoming) -> R + Send + Sync + 'static,
    R: Future<Output = Result<S, ListenerError>> + Send + 'static,
    S: Send + 'static,
{
    /// Like `work` without `prepare`, but the handler also receives the prepared state.
    pub fn work<F, W>(self, function: F) -> Builder<PreparedWork>
    where
        F: Fn(Guard, S) -> W + Send + Sync + 'static,
        W: Future<Output = Result<(), ListenerError>> + Send + 'static,
    {
        let Builder { mut settings, listener: Prepare(prepare) } = self;
        settings.join_options.prepares = true;
        let function = Arc::new(function);
        let load: Load = Arc::new(move |upcoming| {
            let function = function.clone();
            let bind = |state| Box::new(move |guard| function(guard, state).boxed()) as Loaded;
            prepare(upcoming).map(|result| result.map(bind)).boxed()
        });
        Builder { settings, listener: PreparedWork(load) }
    }
}

/// See [`Builder::prepare`].
pub struct PreparedWork(Load);

impl Listener for PreparedWork {
    fn serve(self, queue: CallQueue) -> impl Future<Output = ()> + Send {
        let context = queue.context.clone();
        // The time of a preparation says nothing about the load of its partition or of the others.
        let load: Load = Arc::new(move |upcoming| {
            let (context, call) = (context.clone(), self.0(upcoming));
            async move { context.table.metering().time(None, call).await }.boxed()
        });
        serve(Handler::Prepared(load), queue)
    }
}
