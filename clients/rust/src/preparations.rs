//! Runs the `prepare` function for upcoming partitions: a few at a time, moves before standbys.

use crate::{
    backoff::Backoff,
    callbacks::{ListenerError, Report},
    clock::{self, MS, Nanos},
    context::MemberContext,
    guard::{Guard, Lost},
    log::{Log, with_sources},
    machine::{Preparation, PreparationId},
    panics::catch,
    partition::Partition,
    readiness::Outcome,
    upcoming::{Upcoming, UpcomingScope},
};
use futures_util::future::BoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{
    select,
    sync::{mpsc, oneshot},
    time::sleep,
};

/// An owned partition that waits longer for its state is named in the log.
const LOADING_WARNING: Duration = Duration::from_secs(30);

/// The work function together with its prepared state.
pub(crate) type Loaded =
    Box<dyn FnOnce(Guard) -> BoxFuture<'static, Result<(), ListenerError>> + Send>;
/// The `prepare` function.
pub(crate) type Load =
    Arc<dyn Fn(Upcoming) -> BoxFuture<'static, Result<Loaded, ListenerError>> + Send + Sync>;

/// One call of the `prepare` function, which runs or has returned. Dropping it cancels the call.
pub(crate) struct Attempt {
    scope: UpcomingScope,
    result: oneshot::Receiver<Result<Loaded, String>>,
}

impl Attempt {
    /// Calls `ended` with the error, if there is one, when the function has returned or is dropped.
    fn start(
        load: &Load,
        context: Arc<MemberContext>,
        scope: UpcomingScope,
        ended: impl FnOnce(Option<String>) + Send + 'static,
    ) -> Attempt {
        let (load, upcoming, (sender, result)) =
            (load.clone(), scope.0.clone(), oneshot::channel());
        context.readiness().begin_call();
        tokio::spawn(async move {
            let call = async {
                select! { biased;
                    () = upcoming.ended() => Err("cancelled".into()),
                    result = async { load(upcoming.clone()).await } => result,
                }
            };
            let result = catch(call).await.and_then(|r| r.map_err(|e| with_sources(&*e)));
            let outcome = upcoming.is_active().then(|| match result {
                Ok(_) => Outcome::Succeeded,
                Err(_) => Outcome::Failed(clock::now()),
            });
            context.readiness().end_call(outcome);
            ended(result.as_ref().err().cloned());
            let _ = sender.send(result);
            if matches!(outcome, Some(Outcome::Succeeded)) {
                upcoming.ended().await;
                context.readiness().drop_state();
            }
        });
        Attempt { scope, result }
    }

    /// Prepares a partition that the member owns already.
    pub fn cold(load: &Load, context: &Arc<MemberContext>, guard: &Guard) -> Attempt {
        let preparation = Preparation {
            partition: guard.partition().clone(),
            id: 0,
            key: guard.key().map(String::from),
            value: guard.value().map(String::from),
            is_standby: false,
            from: None,
        };
        let scope = UpcomingScope::new(&context.group, preparation);
        Attempt::start(load, context.clone(), scope, |_| {})
    }

    /// Waits for the state, and calls the work function with it.
    pub async fn work(mut self, guard: &Guard, log: &Log) -> Result<(), ListenerError> {
        let loaded = loop {
            select! { biased;
                () = guard.ended() => return Err(Lost.into()),
                result = &mut self.result => break result.map_err(|_| Lost)??,
                () = sleep(LOADING_WARNING) => {
                    log.warn(&format!("{guard}: stalled, prepare has not returned"));
                }
            }
        };
        guard.set_open(true);
        guard.note_start();
        loaded(guard.clone()).await
    }

    /// The state is dropped in a task of its own, because its `Drop` may panic.
    pub fn discard(self) {
        let Attempt { scope, result } = self;
        drop(scope);
        tokio::spawn(async move { drop(result) });
    }
}

struct Entry {
    preparation: Preparation,
    /// Identifies the present try, and is its place in the queue.
    turn: u64,
    /// Failures in a row.
    failures: u32,
    /// None while the entry is queued or pauses after a failure.
    attempt: Option<Attempt>,
}

impl Entry {
    fn place(&self) -> (bool, u64) {
        (self.preparation.is_standby, self.turn)
    }
}

/// What the tasks report about the try with this turn.
pub(crate) enum Progress {
    Ended(Partition, u64, Option<String>),
    RetryDue(Partition, u64),
}

/// The upcoming partitions of a member.
pub(crate) struct Preparations {
    pub load: Load,
    pub concurrency: usize,
    pub context: Arc<MemberContext>,
    pub reports: mpsc::UnboundedSender<Report>,
    pub progress: mpsc::UnboundedSender<Progress>,
    pub backoff: Backoff,
    pub state: Queue,
}

#[derive(Default)]
pub(crate) struct Queue {
    entries: BTreeMap<Partition, Entry>,
    waiting: BTreeMap<(bool, u64), Partition>,
    /// The turns that count towards the limit.
    running: BTreeSet<u64>,
    last_turn: u64,
    /// For the next grant.
    used: BTreeMap<Partition, Attempt>,
    /// For the log: since when new entries are being prepared, and how many have succeeded.
    round: Option<(Nanos, usize)>,
}

impl Preparations {
    pub fn add(&mut self, preparations: Vec<Preparation>) {
        let (queue, mut added) = (&mut self.state, 0);
        for preparation in preparations {
            let partition = preparation.partition.clone();
            if let Some(entry) = queue.entries.get_mut(&partition) {
                let is_waiting = queue.waiting.remove(&entry.place()).is_some();
                entry.preparation = preparation;
                entry.attempt.iter().for_each(|attempt| attempt.scope.promote());
                queue.waiting.extend(is_waiting.then(|| (entry.place(), partition)));
                continue;
            }
            queue.last_turn += 1;
            let entry = Entry { preparation, turn: queue.last_turn, failures: 0, attempt: None };
            queue.waiting.insert(entry.place(), partition.clone());
            queue.entries.insert(partition, entry);
            added += 1;
        }
        if added > 0 && queue.round.is_none() {
            queue.round = Some((clock::now(), 0));
            self.context.log.info(&format!("preparing {}", count(added)));
        }
        self.start_waiting();
    }

    /// Keeps the attempts for [`take`](Self::take). They no longer count towards the limit.
    pub fn keep_for_grant(&mut self, ids: Vec<PreparationId>) {
        for (partition, _) in ids {
            let Some(entry) = self.remove(&partition) else { continue };
            self.state.running.remove(&entry.turn);
            self.state.used.extend(entry.attempt.map(|attempt| (partition, attempt)));
        }
        self.start_waiting();
    }

    pub fn take(&mut self, partition: &Partition) -> Option<Attempt> {
        self.state.used.remove(partition)
    }

    pub fn discard(&mut self, ids: Vec<PreparationId>) {
        let attempts = ids.iter().filter_map(|(partition, _)| self.remove(partition)?.attempt);
        attempts.for_each(Attempt::discard);
        self.start_waiting();
    }

    fn remove(&mut self, partition: &Partition) -> Option<Entry> {
        let entry = self.state.entries.remove(partition)?;
        self.state.waiting.remove(&entry.place());
        Some(entry)
    }

    pub fn note(&mut self, progress: Progress) {
        let queue = &mut self.state;
        match progress {
            Progress::Ended(partition, turn, error) => {
                queue.running.remove(&turn);
                self.report(partition, turn, error);
            }
            Progress::RetryDue(partition, turn) => {
                if let Some(entry) = queue.entries.get_mut(&partition).filter(|e| e.turn == turn) {
                    queue.last_turn += 1;
                    entry.turn = queue.last_turn;
                    queue.waiting.insert(entry.place(), partition);
                }
            }
        }
        self.start_waiting();
    }

    /// Tells the driver how a try has ended, and schedules the next one after a failure.
    fn report(&mut self, partition: Partition, turn: u64, error: Option<String>) {
        let Some(entry) = self.state.entries.get_mut(&partition).filter(|e| e.turn == turn) else {
            return;
        };
        let id = (partition.clone(), entry.preparation.id);
        let _ = self.reports.send(Report::Prepared(id, error.clone()));
        let Some(error) = error else {
            return self.state.round.iter_mut().for_each(|(_, prepared)| *prepared += 1);
        };
        entry.failures += 1;
        let pause = self.backoff.pause_after(entry.failures);
        // Fewer messages, the longer it lasts.
        if let Some(attempt) = entry.attempt.take().filter(|_| entry.failures.is_power_of_two()) {
            self.context.notice(format!(
                "cannot prepare {}: {error}. Retrying in {:.1} s",
                attempt.scope.0,
                pause.as_secs_f64()
            ));
        }
        let progress = self.progress.clone();
        tokio::spawn(async move {
            sleep(pause).await;
            let _ = progress.send(Progress::RetryDue(partition, turn));
        });
    }

    fn start_waiting(&mut self) {
        let queue = &mut self.state;
        while queue.running.len() < self.concurrency
            && let Some(((_, turn), partition)) = queue.waiting.pop_first()
            && let Some(entry) = queue.entries.get_mut(&partition)
        {
            let scope = UpcomingScope::new(&self.context.group, entry.preparation.clone());
            let progress = self.progress.clone();
            let context = self.context.clone();
            entry.attempt = Some(Attempt::start(&self.load, context, scope, move |error| {
                let _ = progress.send(Progress::Ended(partition, turn, error));
            }));
            queue.running.insert(turn);
        }
        if let Some((began, prepared)) = queue.round.take_if(|_| queue.running.is_empty()) {
            let ms = clock::now().saturating_sub(began) / MS;
            self.context.log.info(&format!("prepared {} in {ms} ms", count(prepared)));
        }
    }
}

fn count(partitions: usize) -> String {
    format!("{partitions} partition{}", if partitions == 1 { "" } else { "s" })
}
