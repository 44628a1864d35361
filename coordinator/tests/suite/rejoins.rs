//! Every way to lose a membership, followed by every way to join (rules 6, 8 and 12).

use crate::common::*;

const SESSION_MS: u64 = 15_000;
const TAKEOVER_MS: u64 = 250;

/// How process `a` loses its membership.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Loss {
    Removed,
    RebalanceTimeout,
    RemovedAndHoldsExpired,
    RemovedAndGroupDeleted,
    RemovedAndDeclaredDead,
    SessionExpired,
    QuickTakeover,
    Left,
    LeftBeforeItsLastGrant,
    LeftTemporarily,
    MemberIdTaken,
    InstanceIdTaken,
}
const LOSSES: [Loss; 12] = [
    Loss::Removed,
    Loss::RebalanceTimeout,
    Loss::RemovedAndHoldsExpired,
    Loss::RemovedAndGroupDeleted,
    Loss::RemovedAndDeclaredDead,
    Loss::SessionExpired,
    Loss::QuickTakeover,
    Loss::Left,
    Loss::LeftBeforeItsLastGrant,
    Loss::LeftTemporarily,
    Loss::MemberIdTaken,
    Loss::InstanceIdTaken,
];

/// What the process finds when it joins again. This selects the path that admits it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Free,
    /// Another process has the member id.
    MemberIdInUse,
    /// The same, but it got the id by taking a static member's place, which fences nobody.
    MemberIdInUseByReturn,
    /// The same, and that process has left temporarily.
    MemberIdAway,
    /// Another member has the instance id.
    InstanceInUse,
    /// The same, and that member has left temporarily.
    InstanceAway,
}
const PLACES: [Place; 6] = [
    Place::Free,
    Place::MemberIdInUse,
    Place::MemberIdInUseByReturn,
    Place::MemberIdAway,
    Place::InstanceInUse,
    Place::InstanceAway,
];

/// The revision that the join names.
#[derive(Clone, Copy, Debug)]
enum Revision {
    /// A late copy of the first join.
    None,
    /// The process has missed the response with its last grant.
    BeforeLastGrant,
    Newest,
}
const REVISIONS: [Revision; 3] = [Revision::None, Revision::BeforeLastGrant, Revision::Newest];

#[derive(Clone)]
struct Case {
    w: ShardHarness,
    a: HttpMember,
    instance_id: Option<InstanceId>,
    before_last_grant: AssignmentRevision,
}

impl Case {
    /// Process `a` has got two partitions, and then two more.
    fn new(is_static: bool) -> Case {
        let limits = Limits { dead_silence_ms: 0, ..Limits::default() };
        let mut w = ShardHarness::with_limits(&[("t", 2)], limits);
        let mut a = HttpMember::new("a", &["t"]);
        let instance_id = is_static.then(|| InstanceId::from("i"));
        let join = Heartbeat {
            instance_id: instance_id.clone(),
            rebalance_timeout_ms: Some(1_000),
            ..a.join_request()
        };
        a.apply(&w.heartbeat(join).unwrap());
        let before_last_grant = a.revision;
        w.declare("t", 4);
        w.settle(&mut [&mut a]);
        assert_eq!(a.owned.len(), 4);
        Case { w, a, instance_id, before_last_grant }
    }

    /// Returns None if the member cannot lose its membership in this way.
    fn lose(mut self, loss: Loss) -> Option<Case> {
        let (member, incarnation) = (self.a.id.clone(), self.a.incarnation);
        let remove = Command::RemoveMember { member: member.clone() };
        let w = &mut self.w;
        match loss {
            Loss::Removed => drop(w.request(remove).unwrap()),
            Loss::RebalanceTimeout => {
                w.join(&mut HttpMember::new("b", &["t"]));
                w.advance(1_000);
                w.renew(&mut self.a);
                w.advance(1_000);
            }
            Loss::RemovedAndHoldsExpired => {
                w.request(remove).unwrap();
                w.advance(SESSION_MS);
            }
            Loss::RemovedAndGroupDeleted => {
                w.request(remove).unwrap();
                w.request(Command::DeleteGroup { force: true }).unwrap();
                w.join(&mut HttpMember::new("b", &["t"]));
            }
            Loss::RemovedAndDeclaredDead => {
                w.request(remove).unwrap();
                w.advance(SESSION_MS - 1);
                let _ = w.request(Command::DeclareDead { member, incarnation });
            }
            Loss::SessionExpired => w.advance(SESSION_MS),
            Loss::QuickTakeover => self.abort_poll()?,
            Loss::Left => drop(w.request(self.a.leave_request()).unwrap()),
            Loss::LeftBeforeItsLastGrant => {
                let earlier = HttpMember { revision: self.before_last_grant, ..self.a.clone() };
                w.request(earlier.leave_request()).unwrap();
            }
            Loss::LeftTemporarily => leave_temporarily(w, &self.a).ok()?,
            Loss::MemberIdTaken => drop(self.start("a", 1, true).unwrap()),
            Loss::InstanceIdTaken => {
                self.instance_id.as_ref()?;
                self.start("c", 1, true).unwrap();
            }
        }
        assert!(!self.is_member(), "{loss:?}");
        Some(self)
    }

    /// Returns None if the group has no quick takeover for this member.
    fn abort_poll(&mut self) -> Option<()> {
        if self.instance_id.is_some() {
            return None;
        }
        self.w.set_config(Setting::TakeoverTimeout, Some(TAKEOVER_MS));
        // Nobody is taken over if most members fail together.
        let mut other = HttpMember::new("x", &["other"]);
        self.w.join(&mut other);
        self.w.settle(&mut [&mut self.a, &mut other]);
        let poll = PollId { node: 0, number: 1 };
        let request = Heartbeat { poll: Some(poll), wait_ms: 2_000, ..self.a.heartbeat_request() };
        self.w.send(Command::Heartbeat(request));
        self.w.advance(100);
        let member = self.a.id.clone();
        let aborted = AbortedPoll { group: GROUP.into(), member, poll, open_ms: 100 };
        self.w.shard.poll_aborted(&aborted, self.w.now);
        self.w.advance(TAKEOVER_MS);
        Some(())
    }

    /// Returns None if no other process can take the place in this way.
    fn occupy(mut self, place: Place) -> Option<Case> {
        match place {
            Place::Free => {}
            Place::MemberIdInUse => drop(self.start("a", 2, false)?),
            Place::InstanceInUse => drop(self.start_static("d", 2)?),
            Place::InstanceAway => self.visit("d", 2)?,
            Place::MemberIdInUseByReturn => {
                self.visit("d", 2)?;
                self.start_static("a", 3)?;
            }
            Place::MemberIdAway => {
                self.visit("d", 2)?;
                self.visit("a", 3)?;
            }
        }
        Some(self)
    }

    /// Another process joins with the instance id of `a`, if `a` has one.
    fn start(&mut self, id: &str, process: u128, predecessor_dead: bool) -> Option<HttpMember> {
        let mut other = HttpMember::new(id, &["t"]);
        other.incarnation = Incarnation(process);
        let instance_id = self.instance_id.clone();
        let join = Heartbeat { instance_id, predecessor_dead, ..other.join_request() };
        other.apply(&self.w.heartbeat(join).ok()?);
        Some(other)
    }

    /// Another process joins as a static member, even if `a` is a dynamic one.
    fn start_static(&mut self, id: &str, process: u128) -> Option<HttpMember> {
        let own = self.instance_id.replace("i".into());
        let other = self.start(id, process, false);
        self.instance_id = own;
        other
    }

    fn visit(&mut self, id: &str, process: u128) -> Option<()> {
        let other = self.start_static(id, process)?;
        leave_temporarily(&mut self.w, &other).ok()
    }

    fn join(&self, revision: Revision, predecessor_dead: bool) -> Heartbeat {
        let assignment_revision = match revision {
            Revision::None => AssignmentRevision(0),
            Revision::BeforeLastGrant => self.before_last_grant,
            Revision::Newest => self.a.revision,
        };
        let instance_id = self.instance_id.clone();
        Heartbeat { instance_id, predecessor_dead, assignment_revision, ..self.a.join_request() }
    }

    fn is_member(&self) -> bool {
        let member = self.w.group().members.get(&self.a.id);
        member.is_some_and(|m| m.incarnation == self.a.incarnation && m.epoch != STATIC_LEAVE_EPOCH)
    }

    /// When each held partition of `a` was granted.
    fn holds(&self) -> Vec<AssignmentRevision> {
        let holds = self.w.group().holds_of(&self.a.id, self.a.incarnation);
        holds.map(|(_, hold)| hold.granted_at).collect()
    }

    /// Sends the join, and checks the rule. Returns whether the join has released holds.
    fn check_join(mut self, join: Heartbeat, name: &str) -> bool {
        let before = self.w.group().clone();
        let holds = self.holds();
        let acknowledges = holds.iter().all(|granted_at| *granted_at <= join.assignment_revision);
        let result = self.w.heartbeat(join);
        if before.is_fenced(&self.a.id, self.a.incarnation) {
            assert_eq!(result, Err(GroupError::FencedIncarnation), "{name}");
        } else {
            let is_removed = matches!(result, Err(GroupError::FencedRemoved { .. }));
            assert_eq!(is_removed, !acknowledges, "{name}: {result:?}");
        }
        if result.is_ok() {
            assert!(self.is_member() && self.holds().is_empty(), "{name}");
        } else {
            assert_eq!(*self.w.group(), before, "{name}");
        }
        result.is_ok() && !holds.is_empty()
    }
}

fn leave_temporarily(w: &mut ShardHarness, member: &HttpMember) -> Result<(), GroupError> {
    let Command::Leave(leave) = member.leave_request() else { unreachable!() };
    w.request(Command::Leave(Leave { is_static: true, ..leave })).map(drop)
}

/// Every situation in which process `a` can join again, with its name.
fn situations() -> Vec<(String, Place, Case)> {
    let mut all = Vec::new();
    for is_static in [false, true] {
        let start = Case::new(is_static);
        for loss in LOSSES {
            let Some(lost) = start.clone().lose(loss) else { continue };
            for place in PLACES {
                let name = format!("static: {is_static}, {loss:?}, {place:?}");
                all.extend(lost.clone().occupy(place).map(|case| (name, place, case)));
            }
        }
    }
    all
}

#[test]
fn a_join_releases_all_holds_of_its_process_or_is_refused() {
    let mut released_at = BTreeSet::new();
    for (name, place, case) in situations() {
        for revision in REVISIONS {
            for predecessor_dead in [false, true] {
                let name = format!("{name}, {revision:?}, dead: {predecessor_dead}");
                if case.clone().check_join(case.join(revision, predecessor_dead), &name) {
                    released_at.insert(place);
                }
            }
        }
    }
    // An ordinary join under the member id fences the removed process.
    let expected = PLACES.into_iter().filter(|place| *place != Place::MemberIdInUse);
    assert_eq!(released_at, expected.collect());
}

#[test]
fn the_table_reaches_every_loss() {
    let all = situations();
    for loss in LOSSES {
        assert!(all.iter().any(|(name, ..)| name.contains(&format!(" {loss:?},"))), "{loss:?}");
    }
}

/// Leaders up to 0.7 admitted such a process without releasing its holds.
#[test]
fn a_log_in_which_a_member_has_holds_still_replays() {
    let start = Case::new(true);
    let mut case = start.lose(Loss::Removed).unwrap().occupy(Place::InstanceAway).unwrap();
    case.w.auto_commit = false;
    case.w.send(Command::Heartbeat(case.join(Revision::Newest, false)));
    let records = &mut case.w.log.last_mut().unwrap().batches[0].records;
    records.retain(|record| matches!(record, Record::Replaced(_)));
    case.w.lead_with_older_metadata(case.w.metadata.clone());
    case.w.committed = case.w.log.len();
    case.w.commit_all();

    assert_eq!(case.w.group().quarantined, None);
    assert!(case.is_member() && case.holds().len() == 4);
    case.clone().check_join(case.join(Revision::None, false), "a late copy");
    assert!(case.clone().check_join(case.join(Revision::Newest, false), "an acknowledgement"));
}
