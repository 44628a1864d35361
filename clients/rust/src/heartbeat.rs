//! Sends one heartbeat, and logs why it fails.

use crate::{
    admin::read,
    clock,
    context::MemberContext,
    event::Event,
    http::{Failure, Outgoing, Replacement, Reply, RequestKind},
    machine::{HeartbeatOutcome, MemberStateMachine, OutgoingHeartbeat},
};
use baton_api_types::{Problem, code};
use hyper::Method;
use std::{sync::Arc, time::Duration};

pub(crate) async fn send(
    context: Arc<MemberContext>,
    heartbeat: OutgoingHeartbeat,
) -> HeartbeatOutcome {
    let http = &context.http;
    let path = format!("{}/heartbeat", context.member_path(&heartbeat.member_id));
    let Ok(body) = serde_json::to_vec(&heartbeat.body) else {
        return HeartbeatOutcome::NoAnswer;
    };
    let request = Outgoing::new(Method::POST, &path, Some(body))
        .connecting_for(Duration::from_millis(heartbeat.timeout_ms));
    let limit = Duration::from_millis(heartbeat.timeout_ms.saturating_add(heartbeat.body.wait_ms));
    if let Err(survey) = http.choose_cluster().await {
        let text = survey.to_string();
        // A cluster that is merely down or forming needs nobody's attention.
        if context.log.failure(&text, &text) && !survey.clusters().is_empty() {
            context.emit(Event::Notice { at: clock::now(), text });
        }
        return HeartbeatOutcome::NoAnswer;
    }
    http.take_warnings().into_iter().for_each(|text| context.notice(text));
    let token = http.authorization();
    let response = if heartbeat.hedged {
        http.try_hedged(&request, limit).await
    } else if heartbeat.body.wait_ms > 0 {
        http.try_once(&request, limit, RequestKind::LongPoll).await
    } else {
        http.try_once(&request, limit, RequestKind::Immediate).await
    };
    match response {
        Ok(reply) if reply.is_success() => accepted(&context, &reply),
        // The token was rotated while the request was on its way.
        Ok(reply) if reply.status == 401 && http.authorization() != token => {
            HeartbeatOutcome::NoAnswer
        }
        Ok(reply) => {
            let problem = reply.problem();
            let file = http.token_problem().map_or(String::new(), |e| format!(" ({e})"));
            let text = match problem.code.as_str() {
                // The advice to retry is meant for this library.
                code::UNAVAILABLE => format!("{}: {}{file}", problem.code, problem.detail),
                _ => format!("{problem}{file}"),
            };
            context.log.failure(&problem.code, &text);
            // Another node may accept the token before the lease expires.
            if reply.status == 401 && heartbeat.body.member_epoch != 0 {
                return HeartbeatOutcome::NoAnswer;
            }
            HeartbeatOutcome::Refused(problem)
        }
        Err(Failure { error, retry_after, silent_host, .. }) => {
            let text = error.to_string();
            // Timeouts of different lengths have the same cause.
            context.log.failure(silent_host.as_ref().unwrap_or(&text), &text);
            // A proxy can limit the rate of requests.
            retry_after.map_or(HeartbeatOutcome::NoAnswer, |pause| {
                let problem = Problem::new(code::UNAVAILABLE, error.to_string());
                HeartbeatOutcome::Refused(problem.after(pause.as_millis() as u64))
            })
        }
    }
}

/// After a failed join, when the member has no lease and has stopped all partitions.
pub(crate) fn follow_majority(context: &MemberContext, machine: &mut MemberStateMachine) {
    let Some(text) = context.http.follow_majority() else { return };
    context.notice(text);
    // Revisions belong to one cluster.
    if machine.seen() > 0 {
        machine.reset_incarnation(true);
    }
    machine.hurry_retry(clock::now());
}

/// A new cluster does not know this lease, and grants the partitions to others.
pub(crate) fn stop_if_replaced(context: &MemberContext, machine: &mut MemberStateMachine) {
    match (machine.deadline(), context.http.replacement()) {
        (Some(_), Some(Replacement::Confirmed)) => {
            context.notice("the cluster has been replaced, so this member ends its lease".into());
            context.http.stay_until(context.table.granted_until());
            machine.lapse(clock::now());
        }
        (Some(_), Some(Replacement::Suspected)) => machine.hurry_retry(clock::now()),
        _ => {}
    }
}

fn accepted(context: &MemberContext, reply: &Reply) -> HeartbeatOutcome {
    match read(reply) {
        Ok(response) => {
            context.log.success();
            HeartbeatOutcome::Accepted(Box::new(response))
        }
        Err(error) => {
            let text = error.to_string();
            context.log.failure(&text, &text);
            HeartbeatOutcome::NoAnswer
        }
    }
}
