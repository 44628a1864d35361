//! The KIP-848 protocol: heartbeats contain only changes, or all fields after a lost response. A
//! fenced member joins again with epoch 0.

use super::*;

impl KafkaClient {
    fn report(&self) -> PartitionsById {
        let mut out = PartitionsById::new();
        for (p, id) in &self.application.finished {
            out.entry(*id).or_default().insert(p.partition);
        }
        out
    }
    pub(super) fn consumer_request(&mut self) -> Command {
        let join = self.phase == ClientPhase::Join;
        let mut h = ConsumerHeartbeat {
            version: 1,
            member: self.id.clone(),
            made_id: self.id.clone(),
            epoch: self.epoch,
            instance_id: self.instance.clone(),
            rebalance_timeout_ms: -1,
            is_after_loss: self.is_after_loss && !join,
            ignores_leaves: self.is_librdkafka,
            ..ConsumerHeartbeat::default()
        };
        if self.phase == ClientPhase::Leaving {
            h.epoch = if self.away { -2 } else { -1 };
            self.away_sent |= self.away;
            return Command::ConsumerGroupHeartbeat(Box::new(h));
        }
        let is_full =
            join || self.is_after_loss || self.is_librdkafka && self.application.is_initial();
        if is_full || self.send_all_fields {
            (h.rebalance_timeout_ms, h.subscribed_topics, h.subscribed_regex) = (
                self.rebalance_ms as i32,
                Some(self.subscribed.clone()),
                Some(self.regex.clone().unwrap_or_default()),
            );
        }
        // `None` means unchanged.
        h.owned = (self.application.take_acknowledgement() || is_full).then(|| self.report());
        self.send_all_fields = false;
        Command::ConsumerGroupHeartbeat(Box::new(h))
    }
    pub(super) fn consumer_response(
        &mut self,
        now: Ms,
        r: &mut Rng,
        result: &Result<Response, GroupError>,
        topics: &ClientTopics,
    ) {
        match result {
            Ok(Response::ConsumerGroupHeartbeat(v)) => {
                (self.epoch, self.phase, self.interval) =
                    (v.epoch, ClientPhase::Steady, v.heartbeat_interval_ms.max(50));
                self.next_send = self.next_send.min(now + self.interval);
                self.application.note_response();
                if let Some(a) = &v.assignment {
                    // A topic that was deleted just now is still known by its name.
                    let name = |id: &u128| {
                        let new = topics.iter().find(|(_, (i, _))| i == id).map(|(t, _)| t.clone());
                        new.or_else(|| {
                            self.owned.iter().find(|(_, i)| *i == id).map(|(p, _)| p.topic.clone())
                        })
                    };
                    let target = a
                        .iter()
                        .filter_map(|(id, ps)| name(id).map(|t| (id, t, ps)))
                        .flat_map(|(id, t, ps)| {
                            ps.iter().map(move |p| (Partition::new(t.clone(), *p), *id))
                        })
                        .collect();
                    self.receive_assignment(target, now, r);
                }
            }
            // Another process has the instance id.
            Err(GroupError::UnreleasedInstanceId { .. } | GroupError::FencedInstanceId { .. }) => {
                self.start_over(ClientPhase::Gone, now)
            }
            Err(
                GroupError::NotConvertible { .. }
                | GroupError::LimitReached { .. }
                | GroupError::GroupFull { .. }
                | GroupError::Invalid { .. }
                | GroupError::InvalidRegex { .. },
            ) => {
                self.start_over(ClientPhase::Join, now);
                self.next_send = now + 1_000;
            }
            Ok(_) | Err(_) => {
                self.start_over(ClientPhase::Join, now);
                self.next_send = now;
            }
        }
    }
}
