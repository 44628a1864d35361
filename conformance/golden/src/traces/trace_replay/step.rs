//! Runs the steps of a trace and compares their results.

use super::*;
use baton_coordinator::command::classic::ClassicCode;

impl TraceReplay {
    /// Runs one step and compares the results. The error names the first difference.
    pub fn step(&mut self, i: usize, step: &TraceStep) -> Result<(), String> {
        self.fired.clear();
        self.has_no_target = false;
        self.expire_members_without_revocation(step)?;
        self.pass(step.t);
        if self.kept_sessions.has_expired {
            self.rules.explained_by(KEPT_SESSION);
            return Ok(());
        }
        let (computed_before, subscribed_before) =
            (self.computed, self.subscription(&member_of(step)));
        let (refused, changed_step) = self.run_step(i, step)?;
        self.run_jobs();
        std::mem::replace(&mut self.rule_error, Ok(()))?;
        if self.follows_unused_id {
            self.rules.explained_by(liveness_bugs::UNUSED_IDS);
            return Ok(());
        }
        if self.returns_to_unassigned {
            self.rules.explained_by(liveness_bugs::UNASSIGNED_AT_RETURN);
            let rebalances = self.view()["state"] == "PreparingRebalance";
            return rebalances.then_some(()).ok_or_else(|| "no rebalance has started".into());
        }
        let (response, done) = self.collect_responses(i, step, refused)?;
        self.follow_kafka(step, computed_before);
        let heartbeat =
            self.heartbeat_input(changed_step.as_ref().unwrap_or(step), &subscribed_before);
        self.compare(step, &heartbeat, response, done)
    }

    /// Sends the request of a step. Returns the error that Kafka gives instead of Baton, and the
    /// step as Kafka reads it, if they differ.
    fn run_step(
        &mut self,
        i: usize,
        step: &TraceStep,
    ) -> Result<(Option<Value>, Option<TraceStep>), String> {
        match step.op.as_str() {
            "tick" => return Ok((None, None)),
            "topic" => {
                self.declare(
                    step.text("name"),
                    step.maybe("label").unwrap_or(step.text("name")),
                    step.number("parts") as i32,
                );
                return Ok((None, None));
            }
            _ => {}
        }
        if step.op == "leave" {
            self.note_unused_id(&self.names.id(step.text("m")), true);
        }
        if let ("join", "", Some(instance)) = (step.op.as_str(), step.text("m"), step.maybe("inst"))
        {
            let g = GroupId::from("g");
            self.returns_to_unassigned = step.res.as_ref().is_some_and(|r| r["err"] == "NONE")
                && liveness_bugs::returns_to_unassigned_partitions(
                    self.harness.shard.group(&g),
                    &self.harness.metadata,
                    &instance.into(),
                );
            self.follows_unused_id |= liveness_bugs::replaces_unsynced_member(
                self.harness.shard.group(&g),
                self.harness.shard.classic_volatile_state(&g),
                &instance.into(),
            );
        }
        if let Some((rule, error)) = liveness_bugs::refused_join(self, i, step)? {
            self.rules.explained_by(rule);
            return Ok((Some(json!({"err": error})), None));
        }
        let former_id_error = self.request_under_former_instance_id(i, step)?;
        let refusal = self.kafka_refusal(step);
        if let Some(error) = former_id_error {
            return Ok((Some(json!({"err": error})), None));
        }
        // Kafka refuses the request and changes nothing, so this shard does not get it. A copy
        // shows what Baton does.
        if let Some(error) = refusal {
            kafka_bugs::check_join_under_unused_id(self, i, step)?;
            self.rules.explained_by(kafka_bugs::RENAMED_INSTANCE);
            return Ok((Some(json!({"err": error})), None));
        }
        self.apply_kafkas_view(i, step)?;
        let changed_step = conversion_differences::without_unknown_topics(self, i, step)?;
        if changed_step.is_some() {
            self.rules.explained_by(crate::traces::rules::TOPIC_MADE_AGAIN);
        }
        let command = self.command(changed_step.as_ref().unwrap_or(step))?;
        let (before, computed) = (self.group(), self.computed);
        self.send(i, &step.op, command);
        self.defer_partitions_of_former_place(step)?;
        self.keep_target_after_conversion();
        if computed == self.computed {
            self.apply_kafkas_join_without_target(step, before.as_deref())?;
        }
        Ok((None, changed_step))
    }

    /// The responses and the group after a step on a copy, perhaps with another instance id. An
    /// empty one removes the instance id from the request.
    pub fn outcome(
        &self,
        i: usize,
        step: &TraceStep,
        instance: Option<&str>,
    ) -> Result<Value, String> {
        let (mut w, mut s) = (self.clone(), step.clone());
        match instance {
            None => {}
            Some("") => drop(s.fields.remove("inst")),
            Some(instance) => drop(s.fields.insert("inst".into(), json!(instance))),
        }
        let command = w.command(&s)?;
        w.send(i, &s.op, command);
        w.run_jobs();
        let responses: Vec<Value> = w
            .take_answers()
            .into_iter()
            .map(|r| {
                consumer::response(&mut w, &s, &r)
                    .or_else(|| classic::response(&mut w.names, &s.op, &r))
                    .unwrap_or_else(|| json!(format!("{r:?}")))
            })
            .collect();
        Ok(json!([responses, w.view()]))
    }

    /// The response to this step, and those to earlier steps, sorted by step.
    fn collect_responses(
        &mut self,
        i: usize,
        step: &TraceStep,
        refused: Option<Value>,
    ) -> Result<(Option<Value>, Vec<Value>), String> {
        let (mut response, mut done) = (refused, Vec::new());
        for (ticket, result) in std::mem::take(&mut self.harness.responses) {
            let (sent, op) = self.waiting.remove(&ticket).ok_or("a request got two responses")?;
            // Kafka forgets the waiting sync of a member that leaves. Baton responds to it.
            let forgotten = sent != i
                && op == "sync"
                && matches!(
                    result,
                    Err(GroupError::Classic { code: ClassicCode::UnknownMemberId, .. })
                );
            if let (true, Some(id), Some(symbol)) = (
                sent == i,
                classic::response_member(&result),
                step.res.as_ref().and_then(|r| r["m"].as_str()),
            ) {
                self.names.bind(&id, symbol);
            }
            // Kafka leaves a request open if its client has sent another one. Baton ends it.
            let own = if sent == i { consumer::response(self, step, &result) } else { None };
            let Some(r) = own
                .or_else(|| classic::response(&mut self.names, &op, &result))
                .filter(|_| !forgotten)
            else {
                continue;
            };
            if sent == i {
                response = Some(r);
            } else {
                done.push(with(r, [("step", json!(sent)), ("op", json!(op))]));
            }
        }
        done.sort_by_key(|d| d["step"].as_u64());
        Ok((response, done))
    }

    /// Follows the group and the target that Kafka had after a step.
    fn follow_kafka(&mut self, step: &TraceStep, computed_before: u64) {
        if let Some(g) = &step.group {
            self.instances.follow(&self.expected, g, &step.fired);
            self.expected = g.clone();
        }
        if let Some(instance) = self.former_instance.take() {
            self.instances.set_holder(instance, member_of(step));
        }
        let asked = matches!(step.op.as_str(), "hb" | "join")
            && step.number("e") >= 0
            && step.res.as_ref().is_some_and(|r| r["err"] == "NONE");
        self.reads_topics_again =
            self.expected["type"] != "consumer" || (self.reads_topics_again && !asked);
        if let Some(t) = &step.target {
            self.target = if t.is_null() { json!({}) } else { t.clone() };
        }
        if self.interval_extended && self.computed > computed_before {
            self.interval_extended = false;
            self.set_assignment_interval(self.interval_ms);
        }
    }

    /// Compares timers, responses, group and target with those that the rules predict.
    fn compare(
        &mut self,
        step: &TraceStep,
        heartbeat: &HeartbeatInput,
        response: Option<Value>,
        done: Vec<Value>,
    ) -> Result<(), String> {
        let group = self.view();
        let target = self.group().map_or(json!({}), |g| consumer::target(self, &g));
        self.rules.remove_expired(&step.fired);
        let before = self.rules.last().clone();
        let reconciles = match step.op.as_str() {
            "hb" => step.number("e") >= 0,
            "join" => self.expected["type"] == "consumer" && before["type"] == "consumer",
            _ => false,
        };
        let accepted = reconciles && step.res.as_ref().is_some_and(|r| r["err"] == "NONE");
        let expected = self.rules.group(&self.expected, accepted.then_some(heartbeat));
        let expected_response = step
            .res
            .as_ref()
            .map(|r| self.expected_response(step, r, &before, heartbeat, accepted));
        let mut expected_done = step.done.clone();
        expected_done.sort_by_key(|d| d["step"].as_u64());
        differ("fired", &json!(step.fired), &json!(self.fired))?;
        differ("res", &json!(expected_response), &json!(response))?;
        differ("done", &json!(expected_done), &json!(done))?;
        differ("group", &expected, &group)?;
        differ("target", &self.target, &target)
    }

    /// The response that the rules predict where Kafka's is `kafka`.
    fn expected_response(
        &mut self,
        step: &TraceStep,
        kafka: &Value,
        before: &Value,
        heartbeat: &HeartbeatInput,
        accepted: bool,
    ) -> Value {
        let (topic, p) = (step.text("topic"), step.number("p"));
        match step.op.as_str() {
            "hb" => self.rules.heartbeat(kafka, before, heartbeat),
            "join" if accepted => self.rules.join(kafka, &member_of(step)),
            "sync" => self.rules.sync(kafka, &member_of(step)),
            "commit" => {
                let topics = &self.harness.metadata.topics;
                let exists = topics
                    .get(&TopicName::from(topic))
                    .is_some_and(|t| (0..i64::from(t.partitions)).contains(&p));
                let members = &self.expected["members"];
                let speaks_classic = members[step.text("m")].get("classic").is_some();
                let owner = self.kafkas_owner(topic, p);
                self.rules.commit(
                    kafka,
                    step.text("m"),
                    owner.as_deref(),
                    exists,
                    speaks_classic,
                    (topic, p),
                    step.number("offset"),
                )
            }
            "fetch" => self.rules.fetch(kafka, (topic, p)),
            _ => kafka.clone(),
        }
    }
}

fn with<const N: usize>(answer: Value, more: [(&str, Value); N]) -> Value {
    let mut map: Map<String, Value> = answer.as_object().cloned().unwrap_or_default();
    map.extend(more.map(|(k, v)| (k.to_string(), v)));
    map.into()
}

fn differ(what: &str, kafka: &Value, baton: &Value) -> Result<(), String> {
    if kafka == baton { Ok(()) } else { Err(format!("{what}: Kafka has {kafka}, Baton {baton}")) }
}
