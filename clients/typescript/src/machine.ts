// The member's side of the group protocol as a pure state machine: no clock, no I/O.
//
// It does the same as the state machine of the Rust client, step by step. `test/machine.test.js`
// replays recorded steps of that one. Times are milliseconds of `clock.ts`.
//
// A step visits only the partitions that a response or a callback names, so its cost does not grow
// with the assignment.
import { Assignment, byTopic, grantedTopics, namesOf, withdrawn } from './machine/assignment.js';
import { Holdings } from './machine/holdings.js';
import { compare, keyOf, REASON_CHARS } from './machine/partition.js';
import { UpcomingPartitions } from './machine/upcoming.js';
import type { Preparation, PreparationId, UpcomingTopic } from './machine/upcoming.js';
import { isOverload, Strain } from './strain.js';

const RETRY_MIN = 50;
const RETRY_MAX = 1_000;
const HURRIED_RETRY = 200;
/** The longest pause that the coordinator can ask a member without a lease to make. */
const RETRY_AFTER_MAX = 15_000;
const REPLACED_RETRY = 1_000;
const REFUSED_RETRY = 5_000;
// A long poll takes at most a fifth of the lease, and a request an eighth. So several failed nodes
// in a row and the election of a leader fit into one lease.
const LONG_POLL_FRACTION = 5;
const TIMEOUT_FRACTION = 8;
/** At this score a long poll follows only after the interval. */
const FAILED_POLLS_MAX = 2;
const LONG_POLL_MIN = 50;
/** After so many failures in a row the member leaves without having said it. */
const FAILURES_BEFORE_LEAVE = 3;
/** What a member states about its partitions, to coordinators that accept it. */
const STATEMENTS = ['obeys_taken', 'leaving_ms', 'give_up'];

export interface Config {
  topics: string[];
  member_id: string;
  /** A member that was replaced takes a new id if the id is random. */
  member_id_is_random: boolean;
  rebalance_timeout_ms: number;
  instance_id?: string | null;
  rack?: string | null;
  assignor?: string | null;
  predecessor_dead: boolean;
  long_poll_ms: number;
  request_timeout_ms: number;
}

/** Topic, partition and fencing token. */
export type Granted = [topic: string, partition: number, token: number];
export type Callback = 'revoke' | 'lost';

/** What the driver has to carry out, in order. */
export type Effect =
  /** The lease is valid until this time. */
  | ['lease', number]
  /** The partitions may be used from now on. */
  | ['grant', Granted[]]
  /** Ask the program to stop the partitions, then call `callbackFinished`. */
  | ['revoke', Granted[]]
  /** The program has stopped the partitions. Their use ends now. */
  | ['stop', Granted[]]
  /** The use of the partitions has ended, for a reason and at a time. */
  | ['lose', Granted[], string, number]
  /** The use of the partition ends at this time, even if the lease is renewed. */
  | ['cap', Granted[], number]
  /** A new incarnation began, perhaps with a new member id. */
  | ['incarnation', string, string]
  | ['joined']
  /** The cluster rejects the member with an error that a retry does not solve. */
  | ['refused', string]
  /**
   * Prepare these partitions without using them, then call `prepared`. A preparation is named again
   * when a move begins to wait for a standby.
   */
  | ['prepare', Preparation[]]
  /** The next grant has these partitions. Their work starts from these preparations. */
  | ['use', PreparationId[]]
  /** Cancel these preparations, and drop their results. */
  | ['discard', PreparationId[]];

export interface Topic {
  topic: string;
  partitions: number[];
}
export interface AssignedTopic {
  topic: string;
  topic_id: string;
  partitions: { partition: number; token: number; key?: string; value?: string }[];
}
export interface Response {
  member_epoch: number;
  heartbeat_interval_ms: number;
  lease_ms: number;
  assignment_revision: number;
  assignment: AssignedTopic[] | null;
  /** Instead of `assignment`: the grants since the request's revision, and the resulting size. */
  granted?: AssignedTopic[];
  assignment_count?: number;
  upcoming?: UpcomingTopic[];
  pending_revocation: Topic[];
  taken: Topic[];
  /** The new fields of requests that the cluster takes. */
  accepts?: string[];
}
export interface Problem {
  code: string;
  detail?: string;
  retriable?: boolean;
  retry_after_ms?: number | null;
  limit?: string | null;
}
/** Null: there was no answer. */
export type Outcome = { response: Response } | { problem: Problem } | null;

interface Ticket {
  number: number;
  sentAt: number;
  /** The value of `jumps` when it was sent. */
  jumps: number;
  revision: number;
  wait: number;
  /** The value of `#news` that it reports. */
  news: number;
  hedged: boolean;
  /** Whether it has statements, and whether it says that the member leaves. */
  states: boolean;
  leaves: boolean;
  /** Whether its response may list only the grants since `revision`. */
  differences: boolean;
}
export interface Heartbeat {
  ticket: number;
  member_id: string;
  timeout_ms: number;
  /** Send it to further nodes if the first one does not answer soon. */
  hedged: boolean;
  body: Record<string, unknown>;
}

/** A member of a group. `entropy` returns random numbers below 2^128. */
export class Machine {
  incarnation: bigint;
  /** Revision of the newest assignment received. A leave carries it. */
  seen = 0;
  #phase: 'joining' | 'joined' | 'losing' | 'leaving' = 'joining';
  /** 0 while the member is not in the group. */
  #epoch = 0;
  /** Revision of the newest assignment that is completely carried out. */
  #applied = 0;
  readonly assignment = new Assignment();
  readonly #owned = new Holdings();
  /** The partitions that the next step may have to revoke, grant or prepare. */
  #unsettled = new Set<string>();
  #deadline: number | undefined;
  #jumps = 0;
  #interval = 1_000;
  #lease = 0;
  #inFlight: Ticket | undefined;
  #lastTicket = 0;
  #due = 0;
  #failures = 0;
  #strain = new Strain();
  #failedPolls = 0;
  /** Counts what the coordinator has to know: applied assignments and stopped partitions. */
  #news = 0;
  /** Something of it is not confirmed to the coordinator yet. */
  #unconfirmed = false;
  /** The last response has listed partitions whose revocation the member has to confirm. */
  #isRevoking = false;
  /** Whether the last response accepts statements. */
  #canState = false;
  #acceptsDifferences = false;
  /** When the process ends at the latest. Set when the member leaves. */
  #worksUntil: number | undefined;
  #hasSaidThatItLeaves = false;
  /** The grants that the member has given up, with the reasons. It never starts them again. */
  #givenUp = new Map<string, { granted: Granted; reason: string }>();
  #rejoinAfter = 0;
  readonly #effects: Effect[] = [];
  readonly #upcoming = new UpcomingPartitions(this.#effects);
  /** The member stops. It waits for its successors `until`, and can work `worksUntil`. */
  #handOver: { until: number; worksUntil: number } | undefined;

  constructor(
    readonly config: Config,
    private readonly entropy: () => bigint,
  ) {
    this.incarnation = entropy();
  }

  /**
   * Whether the member has stopped all partitions, so that the leave can be sent. A leave that
   * overtakes the join would not end the membership.
   */
  canLeave(): boolean {
    const joins = this.#epoch === 0 && this.#inFlight !== undefined;
    const hasStopped = this.#phase === 'leaving' && this.#owned.size === 0;
    return hasStopped && !joins && !this.#mustSayThatItLeaves();
  }

  /** 0 while the member is not in the group. */
  get epoch(): number {
    return this.#epoch;
  }

  /** How many partitions each heartbeat names as given up. */
  get givenUpCount(): number {
    return this.#givenUp.size;
  }

  /** How many partitions the program has yet to stop. */
  get stoppingCount(): number {
    return this.#owned.stopping.size;
  }

  /**
   * The sum of the wall clock's jumps that is accounted for. The time of an effect plus this sum is
   * a time of the lease clock.
   */
  get jumps(): number {
    return this.#jumps;
  }

  /**
   * Counts the wall clock's new forward jumps against the lease, and renews it at once. The effects
   * must be carried out first, because their times go with the former sum.
   */
  noteJumps(total: number, now: number): void {
    const jump = total - this.#jumps;
    if (jump <= 0) return;
    this.#jumps = total;
    this.#owned.shortenCaps(jump);
    if (this.#deadline === undefined) return;
    this.#deadline -= jump;
    this.#reportNews(now);
  }

  takeEffects(): Effect[] {
    return this.#effects.splice(0);
  }

  /** When `tick` or `nextHeartbeat` has something to do. */
  nextWakeup(): number {
    const due = !this.#inFlight && this.#shouldHeartbeat() ? this.#due : Infinity;
    const end = Math.min(this.#deadline ?? Infinity, this.#owned.firstCap);
    return Math.min(due, end, this.#handOver?.until ?? Infinity);
  }

  /** Does what is due: the expiry of the lease, the caps, and the end of a hand-over. */
  tick(now: number): void {
    if (this.#deadline !== undefined && now >= this.#deadline) {
      this.#loseAll('lapsed', this.#deadline, now, 0);
    }
    for (const { granted, at } of this.#owned.expiredCaps(now)) this.#lose([granted], 'taken', at);
    this.#continueHandOver(now);
  }

  /** The next heartbeat if one is due. A confirmation replaces a long poll in flight. */
  nextHeartbeat(now: number): Heartbeat | null {
    this.tick(now);
    const former = this.#inFlight;
    const replaces = former && former.wait > 0 && this.#unconfirmed && former.news !== this.#news;
    if ((former && !replaces) || !this.#shouldHeartbeat() || now < this.#due) return null;
    const joins = this.#epoch === 0;
    // Up to a tenth shorter, so that members that started together do not stay in step.
    const longest = this.#longPoll();
    const wait = Math.max(0, longest - this.#random(Math.floor(longest / 10) + 1));
    const states = !joins && this.#canState;
    const left = this.#remainingLease(now);
    const atRisk = left !== undefined && (this.#failures > 0 || left < Math.floor(this.#lease / 2));
    const ticket: Ticket = {
      number: ++this.#lastTicket,
      sentAt: now,
      jumps: this.#jumps,
      revision: joins ? this.seen : this.#applied,
      wait,
      news: this.#news,
      hedged: wait === 0 && atRisk && this.#strain.mayHedge,
      states,
      leaves: states && this.#phase === 'leaving' && this.#worksUntil !== undefined,
      differences: states && this.#wantsDifferences(),
    };
    this.#inFlight = ticket;
    const timeout = this.#usualTimeout() * this.#strain.factor;
    return {
      ticket: ticket.number,
      member_id: this.config.member_id,
      timeout_ms: timeout,
      hedged: ticket.hedged,
      body: {
        ...this.#body(ticket, timeout),
        ...this.#statements(ticket),
        ...this.#upcoming.sendReports(ticket.number),
      },
    };
  }

  /** The result of a heartbeat. Ignored if the heartbeat is no longer in flight. */
  handleResponse(number: number, outcome: Outcome, now: number): void {
    this.tick(now);
    const ticket = this.#inFlight;
    if (ticket?.number !== number) return;
    this.#inFlight = undefined;
    if (ticket.wait > 0) {
      if (outcome === null) this.#failedPolls += FAILED_POLLS_MAX;
      else if ('problem' in outcome) this.#failedPolls += 1;
      else this.#failedPolls = 0;
    }
    this.#recordStrain(ticket, outcome, now);
    if (outcome === null) this.#scheduleRetry(now, undefined);
    else if ('problem' in outcome) this.#refused(ticket, outcome.problem, now);
    else this.#accepted(ticket, outcome.response, now);
  }

  /** The program has stopped these partitions. */
  callbackFinished(callback: Callback, granted: Granted[], now: number): void {
    this.tick(now);
    const state = callback === 'revoke' ? 'revoking' : 'lost';
    const stopped: Granted[] = [];
    for (const item of granted) {
      if (this.#owned.stateOf(item) !== state) continue;
      this.#owned.remove(keyOf(item));
      this.#unsettled.add(keyOf(item));
      stopped.push(item);
    }
    if (callback === 'revoke' && stopped.length > 0) this.#effects.push(['stop', stopped]);
    this.#confirmStopped(stopped.length > 0, now);
    if (this.#phase === 'losing' && this.#owned.size === 0) this.#scheduleJoin(now);
    else if (this.#phase === 'joined') this.#applyAssignmentStep(now);
  }

  /** Starts to leave. The lease is renewed until the program has stopped all partitions. */
  leave(): void {
    this.#phase = 'leaving';
    this.#handOver = undefined;
    this.#upcoming.discard();
    this.assignment.grants.clear();
    this.#givenUp.clear();
    this.#revoke(this.#owned.select(['active']));
  }

  /**
   * Like `leave`. Also tells the coordinator how long the process can still work. The member then
   * gets nothing more, and each partition is free when its use has ended.
   */
  leaveWithin(ms: number, now: number): void {
    this.leave();
    this.#worksUntil = now + ms;
    if (this.#canState) this.#reportNews(now);
  }

  /**
   * Like `leaveWithin`, but keeps each partition until its next owner is prepared. It waits no longer
   * when only `finishMs` of the `ms` are left.
   */
  handOver(ms: number, finishMs: number, now: number): void {
    this.#handOver = { until: now + Math.max(ms - finishMs, 0), worksUntil: now + ms };
    this.#upcoming.discard();
    if (this.#continueHandOver(now)) this.#reportNews(now);
  }

  /**
   * Reports that a preparation has succeeded, or why it has failed. It can still succeed after a
   * failure. Does nothing if the preparation was used or discarded.
   */
  prepared(id: PreparationId, error: string | undefined, now: number): void {
    if (this.#upcoming.report(id, error)) this.#reportNews(now);
  }

  /** Whether the grant is in the newest assignment, or is still being stopped. */
  hasGrant(granted: Granted): boolean {
    return this.assignment.includes(granted) || this.#owned.stateOf(granted) !== undefined;
  }

  /** Ends the lease early. The member joins again when it has stopped all partitions. */
  expire(now: number): void {
    this.#loseAll('lapsed', now, now, 0);
  }

  /** Shortens the pause after a failed heartbeat. */
  hurryRetry(now: number): void {
    this.#due = Math.min(this.#due, now + HURRIED_RETRY);
  }

  /** Makes a heartbeat due now, unless the member is backing off. */
  hurryHeartbeat(now: number): void {
    if (this.#phase === 'joined' && this.#failures === 0) this.#reportNews(now);
  }

  /** Whether the last heartbeat has failed. */
  get isCutOff(): boolean {
    return this.#failures > 0;
  }

  /**
   * Gives a partition up, so that another member gets it. `ended`: its work has ended. Otherwise it
   * is revoked like others.
   *
   * Returns false if the coordinator does not support it, or if the member does not use the
   * partition. Then nothing changes.
   */
  giveUp(item: Granted, reason: string, ended: boolean, now: number): boolean {
    const name = keyOf(item);
    const isUsed = this.#owned.stateOf(item) === 'active';
    if (!this.#canState || this.#phase !== 'joined' || !isUsed) return false;
    this.#givenUp.set(name, { granted: item, reason: reason.slice(0, REASON_CHARS) });
    if (ended) {
      this.#owned.remove(name);
      this.#effects.push(['stop', [item]]);
    } else this.#revoke([item]);
    this.#reportNews(now);
    return true;
  }

  /** Leaves if the hand-over has nothing to wait for any more. Returns whether it still waits. */
  #continueHandOver(now: number): boolean {
    if (!this.#handOver) return false;
    const { until, worksUntil } = this.#handOver;
    const works = this.#owned.hasActive;
    const waits = now < until && this.#phase === 'joined' && this.#canState && works;
    if (!waits) this.leaveWithin(Math.floor(Math.max(worksUntil - now, 0)), now);
    return waits;
  }

  /**
   * The coordinator has to know something. The next heartbeat is due now, and replaces a long poll in
   * flight.
   */
  #reportNews(now: number): void {
    this.#news += 1;
    this.#unconfirmed = true;
    this.#due = now;
  }

  /** Confirms each partition when its own use has ended, if the coordinator accepts it. */
  #confirmStopped(hasStopped: boolean, now: number): void {
    const isMember = ['joined', 'leaving'].includes(this.#phase) && this.#epoch > 0;
    if (hasStopped && this.#canState && isMember) this.#reportNews(now);
  }

  /**
   * Whether the member has to wait until the coordinator knows that it leaves. Before that it could
   * be given a partition that it never learns of.
   */
  #mustSayThatItLeaves(): boolean {
    return (
      this.#canState &&
      this.#worksUntil !== undefined &&
      !this.#hasSaidThatItLeaves &&
      this.#epoch > 0 &&
      this.#failures < FAILURES_BEFORE_LEAVE
    );
  }

  #wantsDifferences(): boolean {
    return this.#acceptsDifferences && this.#phase === 'joined' && !this.assignment.isInDoubt;
  }

  /** The coordinator does not accept them any more. What was given up is granted again. */
  #stopStatements(): void {
    this.#canState = false;
    this.#unsettle(this.#givenUp.keys());
    this.#givenUp.clear();
  }

  /**
   * Takes from a response which fields the coordinator accepts. Returns whether it waits for a
   * partition that the member does not use any more.
   */
  #noteAcceptedFields(ticket: Ticket, response: Response): boolean {
    if (!STATEMENTS.every((field) => response.accepts?.includes(field))) {
      this.#stopStatements();
      return false;
    }
    this.#canState = true;
    this.#acceptsDifferences = response.accepts?.includes('differences') ?? false;
    if (this.#phase === 'leaving') {
      // The member starts nothing any more, so it has applied every assignment.
      this.seen = this.#applied = Math.max(this.seen, response.assignment_revision);
      this.#hasSaidThatItLeaves ||= ticket.leaves;
    }
    return withdrawn(response).some((name) => !this.#owned.has(name));
  }

  #accepted(ticket: Ticket, response: Response, now: number): void {
    // The lease counts from the time at which the heartbeat was sent, and so do jumps.
    const deadline = ticket.sentAt - (this.#jumps - ticket.jumps) + response.lease_ms;
    const isNewer = response.assignment_revision > this.seen;
    const isLate = now >= deadline;
    const isPartial = isNewer && !response.assignment;
    if (isLate || (isPartial && !(ticket.differences && this.assignment.addsUp(response)))) {
      this.assignment.isInDoubt ||= !isLate;
      this.#scheduleRetry(now, undefined);
      return;
    }
    this.#failures = 0;
    this.#interval = Math.max(response.heartbeat_interval_ms, 1);
    this.#lease = response.lease_ms;
    if (this.#phase === 'joining') {
      this.#phase = 'joined';
      // The statement was about the processes before this join.
      this.config.predecessor_dead = false;
      this.#effects.push(['joined']);
    }
    if (this.#phase === 'leaving' && this.#epoch === 0) {
      // The member starts nothing of what its join has brought.
      this.seen = Math.max(this.seen, response.assignment_revision);
    }
    const epochChanged = response.member_epoch > this.#epoch;
    this.#epoch = Math.max(this.#epoch, response.member_epoch);
    if (ticket.news === this.#news) this.#unconfirmed = false;
    this.#isRevoking = response.pending_revocation.length + response.taken.length > 0;
    const hasStopped = this.#noteAcceptedFields(ticket, response);
    // The caps of taken partitions come before the lease, because the renewal excludes them.
    this.#capTaken(response, this.#deadline ?? now);
    // The new lease can be shorter. An earlier membership under the same id does not lengthen it.
    if (deadline !== this.#deadline) {
      this.#deadline = deadline;
      this.#effects.push(['lease', deadline]);
    }
    this.#scheduleHeartbeat(ticket, now);
    if (isNewer) this.#loseUnlisted(response, now);
    // `#phase` has changed since the compiler has seen it.
    if ((this.#phase as string) === 'joined') {
      if (isNewer) this.#takeAssignment(response);
      this.#applyAssignmentStep(now);
    }
    this.#confirmStopped(hasStopped, now);
    if (this.#upcoming.noteAccepted(ticket.number)) this.#reportNews(now);
    if (this.#unconfirmed || this.#shouldLongPoll(ticket, epochChanged, now)) this.#due = now;
  }

  #refused(ticket: Ticket, problem: Problem, now: number): void {
    const after = problem.retry_after_ms ?? undefined;
    if (problem.code === 'INVALID_FIELD' && ticket.states) {
      // The node does not know a statement. The protocol says to retry without them.
      this.#stopStatements();
      this.#scheduleRetry(now, undefined);
      return;
    }
    switch (problem.code) {
      case 'FENCED_MEMBER_EPOCH':
        this.#rejoin('fenced', now);
        return;
      case 'FENCED_REMOVED':
        this.#rejoin('removed', now);
        return;
      case 'UNKNOWN_MEMBER':
      case 'UNKNOWN_GROUP':
        this.#rejoin('unknownmember', now);
        return;
      case 'FENCED_INCARNATION':
        this.#loseAll('replaced', now, now, REPLACED_RETRY);
        this.resetIncarnation();
        return;
      case 'MEMBER_ID_IN_USE':
        // The other process may end before its session does.
        if (this.#epoch === 0) {
          this.#scheduleRetry(now, after === undefined ? undefined : Math.min(after, RETRY_MAX));
        }
        // This member used the id, so another process has replaced it.
        else this.#loseAll('replaced', now, now, REPLACED_RETRY);
        return;
    }
    if (problem.retriable) {
      this.#scheduleRetry(now, after);
      return;
    }
    this.#effects.push(['refused', problem.code]);
    // The coordinator may have rejected the revision that the member claims to have seen. A new
    // incarnation claims none.
    const hasSeenAssignment = this.seen > 0;
    this.#loseAll('refused', now, now, REFUSED_RETRY);
    if (hasSeenAssignment) this.resetIncarnation();
  }

  /** A join that is itself refused backs off, because it can be refused for a whole session. */
  #rejoin(reason: string, now: number): void {
    if (this.#epoch === 0) this.#scheduleRetry(now, undefined);
    else this.#loseAll(reason, now, now, 0);
  }

  #loseAll(reason: string, at: number, now: number, rejoinAfter: number): void {
    this.#inFlight = undefined;
    this.#epoch = 0;
    this.#deadline = undefined;
    this.#unconfirmed = false;
    this.assignment.grants.clear();
    this.#givenUp.clear();
    this.#upcoming.discard();
    this.#rejoinAfter = rejoinAfter;
    this.#lose(this.#owned.select(['active', 'revoking']), reason, at);
    if (this.#phase !== 'leaving') {
      this.#phase = 'losing';
      if (this.#owned.size === 0) this.#scheduleJoin(now);
    }
  }

  resetIncarnation(keepsId = false): void {
    this.incarnation = this.entropy();
    if (this.config.member_id_is_random && !keepsId) {
      const [prefix, digits] = [/^.*-/.exec(this.config.member_id)?.[0], hex128(this.entropy())];
      this.config.member_id = prefix ? prefix + digits.slice(0, 12) : digits;
    }
    // The process that replaced this one is alive.
    this.config.predecessor_dead = false;
    this.seen = this.#applied = 0;
    this.#effects.push(['incarnation', this.config.member_id, hex128(this.incarnation)]);
  }

  #capTaken(response: Response, at: number): void {
    for (const name of namesOf(response.taken)) {
      const granted = this.#owned.addCap(name, at);
      if (granted) this.#effects.push(['cap', [granted], at]);
    }
  }

  /** Stores a newer assignment. */
  #takeAssignment(response: Response): void {
    this.seen = response.assignment_revision;
    this.#unsettle(this.assignment.take(response));
    const upcoming = this.#handOver ? [] : (response.upcoming ?? []);
    this.#unsettle(this.#upcoming.take(grantedTopics(response), upcoming));
    for (const [name, { granted }] of this.#givenUp) {
      if (!this.assignment.includes(granted)) this.#givenUp.delete(name);
    }
  }

  #unsettle(names: Iterable<string>): void {
    for (const name of names) this.#unsettled.add(name);
  }

  /** Loses what is neither in a newer assignment nor revoked, even while the member leaves. */
  #loseUnlisted(response: Response, now: number): void {
    const doubtful = response.assignment ? this.#owned.names() : this.#owned.stopping.keys();
    const unlisted = this.assignment.unlisted(response, doubtful);
    this.#lose(this.#owned.select(['active', 'revoking'], unlisted), 'taken', now);
  }

  /** Revokes what is not in the newest assignment, and grants what is new in it. */
  #applyAssignmentStep(now: number): void {
    const [unsettled, { grants }] = [this.#unsettled, this.assignment];
    this.#unsettled = new Set();
    const [unwanted, added]: [Granted[], Granted[]] = [[], []];
    for (const name of unsettled) {
      const [owned, wanted] = [this.#owned.get(name), grants.get(name)];
      if (owned?.state === 'active' && owned.granted[2] !== wanted?.[2]) {
        unwanted.push(owned.granted);
      } else if (!owned && wanted && this.#givenUp.get(name)?.granted[2] !== wanted[2]) {
        added.push(wanted);
      }
    }
    this.#revoke(unwanted.sort(compare));
    this.#owned.setState(added, 'active');
    if (added.length > 0) this.#effects.push(['grant', added.sort(compare)]);
    this.#upcoming.start(unsettled, (name) => this.#owned.has(name) || grants.has(name));
    // An assignment is applied when all revocations and losses are complete, or at once if the
    // coordinator learns of each of them alone.
    const isSettled = this.stoppingCount === 0;
    if (this.#applied !== this.seen && (isSettled || this.#canState)) {
      this.#applied = this.seen;
      // A revocation is confirmed at once. Otherwise the next long poll names the revision.
      if (isSettled && (this.#isRevoking || this.#inFlight)) this.#reportNews(now);
      else this.#due = now;
    }
  }

  #revoke(granted: Granted[]): void {
    this.#owned.setState(granted, 'revoking');
    if (granted.length > 0) this.#effects.push(['revoke', granted]);
  }

  #lose(granted: Granted[], reason: string, at: number): void {
    this.#owned.setState(granted, 'lost');
    if (granted.length > 0) this.#effects.push(['lose', granted, reason, at]);
  }

  /** Optional fields, which are sent only if the node lists them in `accepts`. */
  #statements(ticket: Ticket): Record<string, unknown> {
    if (!ticket.states) return {};
    const left = Math.floor(Math.max((this.#worksUntil ?? 0) - ticket.sentAt, 0));
    const givenUp = [...this.#givenUp.values()].sort((a, b) => compare(a.granted, b.granted));
    return {
      obeys_taken: true,
      ...(ticket.differences && { differences: true }),
      ...(this.#handOver && { handing_over: true }),
      ...(ticket.leaves && { leaving_ms: left }),
      ...(givenUp.length > 0 && {
        give_up: givenUp.map(({ granted: [topic, partition], reason }) => ({
          topic,
          partition,
          reason,
        })),
      }),
    };
  }

  #body(ticket: Ticket, timeout: number): Record<string, unknown> {
    const joins = this.#epoch === 0;
    const isIdle = ticket.wait > 0 && !this.#isRevoking && this.#givenUp.size === 0;
    const config = this.config;
    return {
      member_epoch: this.#epoch,
      incarnation: hex128(this.incarnation),
      // No revocation up to this revision concerns an active partition.
      ...(!isIdle && { owned: byTopic(this.#owned.stopping.values()) }),
      assignment_revision: ticket.revision,
      wait_ms: ticket.wait,
      timeout_ms: timeout,
      ...(joins && {
        predecessor_dead: config.predecessor_dead,
        rebalance_timeout_ms: config.rebalance_timeout_ms,
        subscribed_topics: config.topics,
        // JSON leaves out what is undefined.
        instance_id: config.instance_id ?? undefined,
        rack: config.rack ?? undefined,
        assignor: config.assignor ?? undefined,
      }),
    };
  }

  #shouldHeartbeat(): boolean {
    // A member whose lease ends while it leaves does not join again.
    if (this.#phase === 'leaving') {
      return this.#epoch > 0 && (this.#owned.size > 0 || this.#mustSayThatItLeaves());
    }
    return this.#phase !== 'losing';
  }

  #remainingLease(now: number): number | undefined {
    return this.#deadline === undefined ? undefined : Math.floor(Math.max(0, this.#deadline - now));
  }

  /** The longest wait of the next heartbeat; 0 if it must be answered at once. */
  #longPoll(): number {
    const immediate =
      this.#epoch === 0 || this.#unconfirmed || this.#phase !== 'joined' || this.#failures > 0;
    if (immediate) return 0;
    return Math.min(this.config.long_poll_ms, Math.floor(this.#lease / LONG_POLL_FRACTION));
  }

  /**
   * Whether a long poll follows at once. One that returned early and without a change is an
   * exception: a server without long polls would otherwise cause a busy loop.
   */
  #shouldLongPoll(ticket: Ticket, epochChanged: boolean, now: number): boolean {
    // 90 % of the wait is enough: the server has another clock.
    const waited = ticket.wait >= LONG_POLL_MIN && now >= ticket.sentAt + (ticket.wait / 10) * 9;
    return (
      this.#failedPolls < FAILED_POLLS_MAX &&
      this.#longPoll() > 0 &&
      this.#applied === this.seen &&
      (this.#canState || this.stoppingCount === 0) &&
      (ticket.wait === 0 || epochChanged || waited)
    );
  }

  #scheduleHeartbeat(ticket: Ticket, now: number): void {
    const interval = this.#interval - this.#random(Math.floor(this.#interval / 10) + 1);
    this.#due = Math.max(ticket.sentAt + interval, now);
  }

  #scheduleJoin(now: number): void {
    this.#phase = 'joining';
    this.#applied = this.seen;
    this.#due = now + this.#rejoinAfter + this.#random(Math.floor(this.#rejoinAfter / 4) + 20);
  }

  #usualTimeout(): number {
    const timeout = this.config.request_timeout_ms;
    if (this.#lease === 0) return timeout;
    return Math.min(timeout, Math.max(Math.floor(this.#lease / TIMEOUT_FRACTION), 100));
  }

  #recordStrain(ticket: Ticket, outcome: Outcome, now: number): void {
    if (outcome && 'response' in outcome) {
      this.#strain = new Strain();
      return;
    }
    const took = Math.floor(now - ticket.sentAt);
    if (ticket.hedged) this.#strain.hedgedFor += took;
    if (this.#remainingLease(now) !== undefined) return;
    if (outcome && !isOverload(outcome.problem)) this.#strain.joins = 0;
    // A closed port says nothing about load.
    else if (outcome || took >= Math.floor(this.#usualTimeout() / 2)) this.#strain.joins += 1;
  }

  /** Longer pauses after each failure, but shorter ones towards the end of the lease. */
  #scheduleRetry(now: number, retryAfter: number | undefined): void {
    this.#failures += 1;
    const left = this.#remainingLease(now);
    const limit =
      left === undefined
        ? undefined
        : Math.min(RETRY_MAX, Math.max(Math.floor(left / TIMEOUT_FRACTION), RETRY_MIN));
    const backoff = Math.min(RETRY_MIN << Math.min(this.#failures, 6), limit ?? RETRY_MAX);
    const asked = Math.min(retryAfter ?? 0, limit ?? RETRY_AFTER_MAX);
    const half = Math.floor((backoff * this.#strain.factor) / 2);
    this.#due = now + Math.max(half + this.#random(half + 1), asked);
  }

  #random(limit: number): number {
    return Number(this.entropy() % BigInt(Math.max(limit, 1)));
  }
}

/** 32 hexadecimal digits, as the API writes random numbers. */
export function hex128(number: bigint): string {
  return number.toString(16).padStart(32, '0');
}
