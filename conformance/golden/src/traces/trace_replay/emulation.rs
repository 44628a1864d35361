//! Applies Kafka's deliberate or accidental differences to Baton's log. Baton's own behavior is
//! checked on a copy or predicted first. Afterwards the rest of the trace can be compared exactly.

use super::*;

impl TraceReplay {
    /// Replaces Baton's target by Kafka's where a bug of Kafka leads to another one.
    pub(super) fn replace_target(&mut self, entry: &mut LogEntry) -> Result<(), String> {
        let group = GroupId::from("g");
        let before = self.harness.shard.state().groups.get(&group);
        let Some(batch) = entry.batches.iter_mut().find(|b| b.group == group) else {
            return Ok(());
        };
        if batch.records.iter().any(|r| matches!(r, Record::Target { .. })) {
            self.computed_at = Some(self.harness.now.mono_ms);
            self.computed += 1;
        }
        if !self.reads_topics_again
            && self.kind.retarget(
                before,
                &self.harness.metadata,
                &self.default_assignor,
                &mut batch.records,
            )?
        {
            self.rules.explained_by(kafka_bugs::KIND_BEFORE);
            // Partitions assigned from Baton's target in the same step were assigned too early.
            let at =
                batch.records.iter().position(|r| matches!(r, Record::Target { .. })).unwrap_or(0);
            let known = |r: &Record| {
                matches!(
                    r,
                    Record::Target { assignment, .. } if assignment.keys().all(
                        |m| before.is_some_and(|g| g.members.contains_key(m))
                    )
                )
            };
            let given = batch.records[at..].iter().any(|r| matches!(r, Record::Reconciled(_)));
            self.early_target = batch.records.get(at).filter(|r| given && known(r)).cloned();
        }
        if self
            .former_place
            .as_ref()
            .is_some_and(|m| m.replace_target_by_place(before, &mut batch.records))
        {
            self.rules.explained_by(kafka_bugs::RENAMED_INSTANCE);
        }
        if conversion_differences::remove_unknown_topics(&self.harness.metadata, &mut batch.records)
            || conversion_differences::replace_downgrade(
                before,
                &self.harness.metadata,
                &mut batch.records,
            )?
        {
            self.rules.explained_by(conversion_differences::KEPT_AT_CONVERSION);
        }
        if let Some(joiner) = conversion_differences::remove_assignment_of_free_partitions(
            before,
            &self.harness.metadata,
            &mut batch.records,
        )? {
            self.rules.explained_by(conversion_differences::KEPT_AT_CONVERSION);
            self.unchanged_joiner = Some(joiner);
        }
        self.kind.follow(before, &batch.records)
    }
    /// The member that joined at such a conversion gets the current epoch and the partitions of its
    /// place.
    pub(super) fn keep_target_after_conversion(&mut self) {
        let Some(id) = self.unchanged_joiner.take() else { return };
        let Some(m) = self.group().and_then(|g| g.members.get(&id).cloned()) else { return };
        if let Some(v) = self.heartbeat_response() {
            let mut has = PartitionsById::new();
            for (p, x) in m.assigned.iter() {
                has.entry(x.topic_id).or_default().insert(p.partition);
            }
            (v.epoch, v.assignment) = (m.epoch, Some(has));
        }
    }
    /// The response to the heartbeat of this step. Responses to waiting joins and syncs may follow
    /// it.
    fn heartbeat_response(&mut self) -> Option<&mut ConsumerView> {
        self.harness.responses.iter_mut().rev().find_map(|(_, a)| {
            if let Ok(Response::ConsumerGroupHeartbeat(v)) = a { Some(v) } else { None }
        })
    }
    /// A copy after a step, without comparing.
    pub fn after_step(&self, i: usize, step: &TraceStep) -> Result<TraceReplay, String> {
        let mut w = self.clone();
        let command = w.command(step)?;
        w.send(i, &step.op, command);
        Ok(w)
    }
    /// Appends records that Kafka would write and Baton would not.
    fn inject(&mut self, records: Vec<Record>) -> Result<(), String> {
        let Some(g) = self.group() else { return Ok(()) };
        let batch = Batch { group: "g".into(), base_revision: g.revision, records };
        let state = self.harness.shard.state();
        let entry = LogEntry {
            trimmed: Default::default(),
            node: 0,
            term: 0,
            base_sequence: state.sequence,
            time_ms: state.time_ms,
            batches: vec![batch],
        };
        self.kind.follow(Some(&g), &entry.batches[0].records)?;
        self.harness.shard.replay(&entry);
        self.run_actions();
        Ok(())
    }
    /// A member sends a request under an instance id that it had before. Kafka still accepts the id
    /// for it. Returns Kafka's error, if there is one. Baton must not know the id.
    pub(super) fn request_under_former_instance_id(
        &mut self,
        i: usize,
        step: &TraceStep,
    ) -> Result<Option<&'static str>, String> {
        let current_kafka_group = self.current_kafka_group();
        if !self.instances.is_own_former_id(&current_kafka_group, step) {
            return Ok(None);
        }
        let own = self.after_step(i, step)?.take_answers();
        if !matches!(own.last(), Some(Err(e)) if e.to_kafka_code().name == "UNKNOWN_MEMBER_ID") {
            return Err(format!(
                "a request under an id that its member has given up: Baton did {own:?}"
            ));
        }
        self.rules.explained_by(kafka_bugs::RENAMED_INSTANCE);
        let names = vec![Record::Instance {
            member: self.names.id(step.text("m")),
            instance: step.text("inst").into(),
        }];
        let mut w = self.clone();
        w.inject(names.clone())?;
        match w.after_step(i, step)?.take_answers().pop() {
            Some(Err(e)) => Ok(Some(e.to_kafka_code().name)),
            _ => self.inject(names).map(|()| None),
        }
    }
    /// Adjusts the group to Kafka's view before a step. Baton's behavior is checked on a copy.
    pub(super) fn apply_kafkas_view(&mut self, i: usize, step: &TraceStep) -> Result<(), String> {
        let current_kafka_group = self.current_kafka_group();
        if let Some(symbol) = self.instances.replaced_member(&current_kafka_group, step) {
            let holder = self.names.id(&symbol);
            self.former_instance =
                current_kafka_group["members"][&symbol]["inst"].as_str().map(String::from);
            kafka_bugs::check_join_under_unused_id(self, i, step)?;
            self.rules.explained_by(kafka_bugs::RENAMED_INSTANCE);
            self.inject(vec![Record::Instance {
                member: holder,
                instance: step.text("inst").into(),
            }])?;
        }
        if let Some((former_place, removed)) = kafka_bugs::leaves_former_place(self, i, step)? {
            self.rules.explained_by(kafka_bugs::RENAMED_INSTANCE);
            self.inject(vec![removed])?;
            self.former_place = Some(former_place);
        }
        if let Some(records) = conversion_differences::check_upgrade(self, i, step)? {
            self.rules.explained_by(conversion_differences::KEPT_AT_CONVERSION);
            self.inject(records)?;
        }
        self.ignore_changed_assignor(i, step)?;
        let behind = self.group().is_some_and(|g| g.epoch > g.target_epoch);
        if step.op == "hb"
            && behind
            && !self.reads_topics_again
            && let Some(target) = self.after_step(i, step)?.early_target
        {
            self.rules.explained_by(kafka_bugs::KIND_BEFORE);
            self.inject(vec![target])?;
            if let Some(at) = self.computed_at.filter(|_| self.interval_ms > 0) {
                self.interval_extended = true;
                self.set_assignment_interval(self.harness.now.mono_ms + self.interval_ms - at);
            }
        }
        Ok(())
    }

    /// If Baton would start a target only because this step changes the assignor: the group forgets
    /// which assignor its target is from, as Kafka does.
    fn ignore_changed_assignor(&mut self, i: usize, step: &TraceStep) -> Result<(), String> {
        let may_change = step.maybe("assignor").is_some() || step.maybe("inst").is_some();
        let Some(g) = self.group().filter(|g| may_change && g.epoch == g.target_epoch) else {
            return Ok(());
        };
        let epoch_after = |w: &Self| -> Result<Option<Epoch>, String> {
            Ok(w.after_step(i, step)?.group().map(|g| g.epoch))
        };
        if g.target_inputs.assignor.is_empty() || epoch_after(self)? != Some(g.epoch + 1) {
            return Ok(());
        }
        let mut unaware = self.clone();
        unaware.inject(vec![Record::Target {
            epoch: g.target_epoch,
            assignment: g.target.iter().map(|(m, ps)| (m.clone(), ps.clone())).collect(),
            inputs: TargetInputs::default(),
        }])?;
        if epoch_after(&unaware)? == Some(g.epoch) {
            *self = unaware;
            self.rules.explained_by(kafka_bugs::ASSIGNOR_WAITS);
        }
        Ok(())
    }

    /// Kafka considers the partitions of the member's former place as owned until the step is
    /// written. The member gets them with its next heartbeat.
    pub(super) fn defer_partitions_of_former_place(
        &mut self,
        step: &TraceStep,
    ) -> Result<(), String> {
        let (Some(FormerPlace { had: given_up, .. }), id) =
            (self.former_place.take(), self.names.id(step.text("m")))
        else {
            return Ok(());
        };
        let Some(m) = self.group().and_then(|g| g.members.get(&id).cloned()) else { return Ok(()) };
        let waits: BTreeMap<&Partition, _> =
            m.assigned.iter().filter(|(p, _)| given_up.contains(*p)).collect();
        if waits.is_empty() {
            return Ok(());
        }
        if let Some(v) = self.heartbeat_response() {
            let has = v.assignment.get_or_insert_default();
            for (p, x) in &waits {
                if let Some(ps) = has.get_mut(&x.topic_id) {
                    ps.remove(&p.partition);
                }
            }
            has.retain(|_, ps| !ps.is_empty());
        }
        self.inject(vec![kafka_bugs::waiting_record(&m, &id, waits.into_keys().cloned().collect())])
    }

    /// Applies Kafka's differences after a join for which Baton computed no target.
    pub(super) fn apply_kafkas_join_without_target(
        &mut self,
        step: &TraceStep,
        before: Option<&Group>,
    ) -> Result<(), String> {
        let (Some(before), Some(after), id) = (before, self.group(), self.names.id(step.text("m")))
        else {
            return Ok(());
        };
        // The target of Kafka's empty group was behind. Kafka computes one when the interval allows
        // it, and the next interval starts then.
        let k = self.rules.kafkas();
        let was_behind = before.members.is_empty()
            || (k["epoch"] != k["aepoch"] && before.epoch == before.target_epoch);
        if was_behind
            && step.fields.contains_key("asg_det")
            && let Some(at) = self.computed_at
        {
            self.interval_extended = true;
            self.set_assignment_interval(self.harness.now.mono_ms + self.interval_ms - at);
            self.rules.explained_by(super::super::rules::EMPTY_TARGET_EPOCH);
        }
        let accepted =
            |r: &Result<Response, GroupError>| matches!(r, Ok(Response::ConsumerGroupHeartbeat(_)));
        if !self.harness.responses.last().is_some_and(|(_, r)| accepted(r))
            || !self.instances.has_no_target(before, &id, step)
        {
            return Ok(());
        }
        self.has_no_target = true;
        let Some(m) = after
            .members
            .get(&id)
            .filter(|m| !m.assigned.is_empty() || m.state != MemberState::Stable)
        else {
            return Ok(());
        };
        let (has, own) = (
            m.assigned.keys().cloned().collect::<BTreeSet<_>>(),
            kafka_bugs::kept_partitions(before, &after, &id),
        );
        if has != own {
            return Err(format!(
                "{id} came back as another instance and has {has:?}, by its target {own:?}"
            ));
        }
        self.rules.explained_by(kafka_bugs::RENAMED_INSTANCE);
        self.inject(vec![kafka_bugs::revoke_all_record(m, &id)])?;
        if let Some(v) = self.heartbeat_response() {
            v.assignment = Some(PartitionsById::new());
        }
        Ok(())
    }
    /// Sets the assignment interval, also to values that a user cannot set.
    pub(super) fn set_assignment_interval(&mut self, interval_ms: u64) {
        let configs = &mut self.harness.metadata.group_configs;
        let mut settings = configs.get(&"g".into()).cloned().unwrap_or_default();
        settings.insert(Setting::AssignmentInterval, interval_ms);
        configs.insert("g".into(), settings);
        self.harness.metadata.revision += 1;
        let image = Arc::new(self.harness.metadata.clone());
        // The topics are the same. The shard ignores results from older metadata than the group's.
        for job in &mut self.harness.jobs {
            if let Task::Resolve { image: resolved_on, .. } = &mut job.task {
                *resolved_on = image.clone();
            }
        }
        self.harness.shard.update_metadata(image, self.harness.now);
        self.run_actions();
    }
    /// Kafka's error for a request under a former instance id.
    pub(super) fn kafka_refusal(&mut self, step: &TraceStep) -> Option<&'static str> {
        let current_kafka_group = self.current_kafka_group();
        self.instances.kafka_refusal(&current_kafka_group, step)
    }
    /// Kafka's group after the timers of this step.
    fn current_kafka_group(&mut self) -> Value {
        let (before, group) = (self.rules.kafkas().clone(), self.group());
        let here: BTreeSet<String> =
            group.iter().flat_map(|g| g.members.keys()).map(|m| self.names.symbol(m)).collect();
        let mut current_kafka_group = before.clone();
        if let Some(members) = current_kafka_group["members"].as_object_mut() {
            members.retain(|m, _| here.contains(m));
        }
        self.instances.follow(&before, &current_kafka_group, &[]);
        current_kafka_group
    }

    /// Kafka removes a member that does not release a partition that Baton never assigned to it.
    /// Baton's member would continue.
    pub(super) fn expire_members_without_revocation(
        &mut self,
        step: &TraceStep,
    ) -> Result<(), String> {
        for f in &step.fired {
            let Some((at, symbol)) = f
                .split_once(" rebalance-timeout ")
                .filter(|(_, m)| self.rules.has_no_revocation(m))
            else {
                continue;
            };
            self.pass(at.parse().map_err(|e| format!("{f}: {e}"))?);
            let (id, Some(g)) = (self.names.id(symbol), self.group()) else { continue };
            let Some(m) = g.members.get(&id).filter(|m| m.pending.is_empty()) else { continue };
            let removed = Record::Removed {
                member: id,
                freed: m.grants().map(|(p, ..)| p.clone()).collect(),
                held: Vec::new(),
                fence: false,
                keeps_topic_ids: false,
            };
            let mut records = vec![removed];
            records.extend(
                m.regex
                    .clone()
                    .filter(|r| g.members_with_regex(r) == 1 && g.regexes.contains_key(r))
                    .map(|regex| Record::Regex { regex, resolved: None }),
            );
            records.push(Record::Epoch {
                epoch: g.epoch + 1,
                time_ms: self.harness.shard.state().time_ms,
            });
            self.inject(records)?;
            let wanted = self.group().map(|g| g.subscribed_topics()).unwrap_or_default();
            let topics = wanted
                .into_iter()
                .filter_map(|t| self.harness.metadata.topics.get(&t).map(|f| (t.clone(), *f)))
                .collect();
            let revision = self.harness.metadata.revision;
            self.inject(vec![Record::Topics { revision, topics, streams: None }])?;
            self.fired.push(f.clone());
        }
        Ok(())
    }
}
