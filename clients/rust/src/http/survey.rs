//! How a client with several addresses chooses its cluster (`safety.md` 38).
//!
//! It asks all addresses, and chooses a cluster only if at least half of them name it, and none
//! names another. `clients/vectors/cluster-choice.jsonl` pins the rule for all libraries.

use super::{HttpClient, Method, Outgoing, failure::Failure, nodes::Address};
use crate::{clock, error::Error};
use baton_api_types::{Problem, code, hex128};
use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use std::{fmt, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// How long an address has to respond.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The same after a survey that has only timed out. An overloaded node lets a new connection
/// wait this long, and reconnecting would add to its load.
const PATIENT_TIMEOUT: Duration = Duration::from_secs(12);
/// How long slow addresses have to dissent once enough others agree.
const GRACE: Duration = Duration::from_millis(500);
/// The pause between two surveys of one call.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
enum Answer {
    Named(u128),
    /// The response is that of a forming cluster, or of a proxy.
    Unnamed,
    Failed(Failure),
    Pending,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Verdict {
    Choose(u128),
    /// Enough addresses agree, but a pending one may still dissent.
    Grace(u128),
    Ask,
    Refuse,
}

/// What each address has said about its cluster. As an error, it says why none was chosen.
#[derive(Debug)]
pub struct Survey {
    answers: Vec<(Address, Answer)>,
    /// One address that names the cluster is enough.
    trusts_one: bool,
}

impl Survey {
    fn new(addresses: &[Address], trusts_one: bool) -> Survey {
        Survey {
            answers: addresses.iter().map(|address| (address.clone(), Answer::Pending)).collect(),
            trusts_one,
        }
    }

    /// The cluster id of each address that has named one.
    pub fn clusters(&self) -> Vec<String> {
        self.named().map(hex128).collect()
    }

    fn named(&self) -> impl Iterator<Item = u128> {
        self.answers.iter().filter_map(|(_, answer)| match answer {
            Answer::Named(cluster) => Some(*cluster),
            _ => None,
        })
    }

    fn has_dissent(&self) -> bool {
        self.named().any(|cluster| Some(cluster) != self.named().next())
    }

    /// The addresses that have named a cluster, or none if they disagree. Their connections are worth
    /// keeping: an overloaded node lets new ones wait.
    fn agreeing(&self) -> Vec<&Address> {
        let agrees = |answer: &Answer| matches!(answer, Answer::Named(_)) && !self.has_dissent();
        self.answers.iter().filter(|(_, answer)| agrees(answer)).map(|(to, _)| to).collect()
    }

    /// Whether every address has named a cluster or timed out.
    fn has_only_timed_out(&self) -> bool {
        self.answers.iter().all(|(_, answer)| match answer {
            Answer::Named(_) | Answer::Pending => true,
            Answer::Failed(failure) => failure.silent_host.is_some(),
            Answer::Unnamed => false,
        })
    }

    fn verdict(&self) -> Verdict {
        let is_pending = self.answers.iter().any(|(_, answer)| matches!(answer, Answer::Pending));
        let needed = if self.trusts_one { 1 } else { self.answers.len().div_ceil(2) };
        match self.named().nth(needed - 1) {
            _ if self.has_dissent() => Verdict::Refuse,
            Some(cluster) if is_pending => Verdict::Grace(cluster),
            Some(cluster) => Verdict::Choose(cluster),
            None if is_pending => Verdict::Ask,
            None => Verdict::Refuse,
        }
    }

    /// Whether another survey would fail too, until someone corrects the addresses.
    fn is_lasting(&self) -> bool {
        let is_wrong = |answer: &Answer| matches!(answer, Answer::Failed(f) if f.is_lasting);
        self.has_dissent() || self.answers.iter().all(|(_, answer)| is_wrong(answer))
    }

    fn describe_answers(&self) -> String {
        let describe = |(Address { host, .. }, answer): &(Address, Answer)| match answer {
            Answer::Named(cluster) => format!("{host} names cluster {}", hex128(*cluster)),
            Answer::Unnamed => format!("{host} names no cluster"),
            Answer::Failed(failure) if failure.is_lasting => {
                format!("{host} names no cluster ({})", failure.what())
            }
            Answer::Failed(failure) => {
                let reason = failure.what();
                let reason = reason.strip_prefix(&format!("{host}: ")).unwrap_or(&reason);
                format!("{host} does not respond ({reason})")
            }
            Answer::Pending => format!("{host} does not respond (timed out)"),
        };
        let answers: Vec<String> = self.answers.iter().map(describe).collect();
        let needed = if self.trusts_one { "One" } else { "At least half" };
        format!(
            "cannot choose a cluster: {}. {needed} of the addresses must name one cluster, and none \
             another",
            answers.join("; ")
        )
    }
}

impl fmt::Display for Survey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: correct the addresses, or set BATON_CLUSTER", self.describe_answers())
    }
}

impl From<Survey> for Error {
    fn from(survey: Survey) -> Error {
        if survey.has_dissent() {
            Error::Refused(Box::new(Problem::new(code::WRONG_CLUSTER, survey.describe_answers())))
        } else if survey.is_lasting() {
            Error::Unreadable(survey.to_string())
        } else {
            Error::Unreachable(survey.to_string())
        }
    }
}

impl HttpClient {
    /// Asks all addresses for their cluster, unless the client has chosen one or has only one
    /// address. After a failure, nothing else may be sent.
    pub async fn choose_cluster(&self) -> Result<(), Survey> {
        self.choose_cluster_once(self.survey_timeout()).await
    }

    fn survey_timeout(&self) -> Duration {
        if self.identity().has_slow_addresses { PATIENT_TIMEOUT } else { TIMEOUT }
    }

    /// Repeats the survey until it succeeds. Returns what is left of `limit`.
    pub(super) async fn wait_for_cluster(&self, limit: Duration) -> Result<Duration, Error> {
        let end = clock::now().saturating_add(clock::nanos(limit));
        let left = || Duration::from_nanos(end.saturating_sub(clock::now()));
        while let Err(survey) = self.choose_cluster_once(left().min(self.survey_timeout())).await {
            // The last survey needs some time too, or its result would say nothing.
            if survey.is_lasting() || left() < GRACE {
                return Err(survey.into());
            }
            sleep(RETRY_PAUSE).await;
        }
        Ok(left())
    }

    async fn choose_cluster_once(&self, limit: Duration) -> Result<(), Survey> {
        let Some((addresses, trusts_one)) = self.addresses_to_survey() else { return Ok(()) };
        let mut survey = Survey::new(&addresses, trusts_one);
        // Boxed, because every request contains this future.
        Box::pin(self.ask_all(&mut survey, limit)).await;
        let agreeing = survey.agreeing();
        match survey.verdict() {
            Verdict::Choose(cluster) | Verdict::Grace(cluster) => {
                self.selector().begin(&agreeing);
                self.end_survey(Some(cluster));
            }
            Verdict::Ask | Verdict::Refuse => {
                let others = addresses.iter().filter(|address| !agreeing.contains(address));
                others.for_each(|address| self.forget_connections(address));
                self.identity().has_slow_addresses = survey.has_only_timed_out();
                return Err(survey);
            }
        }
        Ok(())
    }

    async fn ask_all(&self, survey: &mut Survey, limit: Duration) {
        let ask = |(place, (address, _)): (usize, &(Address, Answer))| {
            self.ask(address.clone(), limit).map(move |answer| (place, answer))
        };
        let mut asked: FuturesUnordered<_> = survey.answers.iter().enumerate().map(ask).collect();
        while survey.verdict() == Verdict::Ask
            && let Some((place, answer)) = asked.next().await
        {
            survey.answers[place].1 = answer;
        }
        let rest = async {
            while let Some((place, answer)) = asked.next().await {
                survey.answers[place].1 = answer;
            }
        };
        // A call with little time keeps some for its request.
        let _ = timeout(GRACE.min(limit / 2), rest).await;
    }

    async fn ask(&self, address: Address, limit: Duration) -> Answer {
        // A client without a cluster takes that of the first response.
        let blank = HttpClient { token: None, identity: Arc::default(), ..self.clone() };
        let probe = Outgoing::new(Method::GET, "/healthz", None).connecting_for(limit);
        let result = blank.send(&address, &probe, limit).await;
        let named = blank.identity().cluster;
        named.map_or_else(|| result.map_or_else(Answer::Failed, |_| Answer::Unnamed), Answer::Named)
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    fn orders(answers: &[&str]) -> Vec<Vec<String>> {
        if answers.is_empty() {
            return vec![Vec::new()];
        }
        let starting_with = |first: usize| {
            let rest = [&answers[..first], &answers[first + 1..]].concat();
            orders(&rest).into_iter().map(move |rest| [vec![answers[first].into()], rest].concat())
        };
        (0..answers.len()).flat_map(starting_with).collect()
    }

    fn judge(answers: &[String], trusts_one: bool) -> &'static str {
        let address = Address::parse("node:1", false).unwrap();
        let mut survey = Survey::new(&vec![address.clone(); answers.len()], trusts_one);
        for ((_, answer), text) in survey.answers.iter_mut().zip(answers) {
            *answer = match text.as_str() {
                "a" => Answer::Named(0xa),
                "b" => Answer::Named(0xb),
                "unnamed" => Answer::Unnamed,
                "failed" => Answer::Failed(Failure::not_sent(&address, "refused")),
                _ => Answer::Pending,
            };
        }
        match survey.verdict() {
            Verdict::Choose(0xa) => "choose",
            Verdict::Grace(0xa) => "grace",
            Verdict::Ask => "ask",
            Verdict::Refuse => "refuse",
            other => panic!("{other:?} for {answers:?}"),
        }
    }

    #[test]
    fn every_combination_of_answers_has_its_pinned_verdict_in_every_order() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../vectors/cluster-choice.jsonl");
        let vectors = std::fs::read_to_string(file).unwrap();
        assert_eq!(vectors.lines().count(), 165);
        for line in vectors.lines() {
            let case: serde_json::Value = line.parse().unwrap();
            let answers = case["answers"].as_array().unwrap().iter().filter_map(|a| a.as_str());
            for order in orders(&answers.collect::<Vec<_>>()) {
                assert_eq!(judge(&order, false), case["verdict"], "{order:?}");
                assert_eq!(judge(&order, true), case["verdict_for_defaults"], "{order:?}");
            }
        }
    }
}
