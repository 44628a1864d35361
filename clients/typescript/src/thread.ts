// Renews the lease on a thread of its own, so that a busy program keeps its partitions.
import { randomBytes } from 'node:crypto';
import { parentPort, workerData } from 'node:worker_threads';
import { jumps, now, useClock } from './clock.js';
import { Client, groupPath, noAnswer, type Answer, type Failure } from './http.js';
import { Meter, SharedLoads } from './load.js';
import { hex128, Machine } from './machine.js';
import type { Effect, Granted, Heartbeat, Outcome, Problem, Response } from './machine.js';
import { Offsets } from './offsets.js';
import { SharedTimes, type CallEvent } from './shared.js';
import type { FromThread, GiveUp, Grant, Question, ThreadData, ToThread } from './shared.js';
import { Stalls } from './stalls.js';

const LEAVE_MS = 5_000;
/** How soon the thread notices that a blocked event loop runs again. */
const STALLED_MS = 50;
/** How soon the thread notices a jump of the wall clock. */
const JUMPS_MS = 250;
/** So many partitions are given up at a time. With their reasons they fit into a heartbeat. */
const GIVE_UP_MAX = 500;

const {
  config,
  join,
  group,
  http,
  times: buffer,
  loads,
  clock,
  stallTimeout,
  finishTimeout,
} = workerData as ThreadData;
if (!parentPort) throw new Error('this module must run in a worker thread');
useClock(clock);
const port = parentPort;
const times = new SharedTimes(buffer);
const meter = new Meter(new SharedLoads(loads));
const stalls = new Stalls(join.prepares === true);
const client = new Client(http);
const machine = new Machine(config, () => BigInt(`0x${randomBytes(16).toString('hex')}`));
const offsets = new Offsets(client, machine, groupPath(group));
/** The slot and key of each grant whose handler runs, and the slots that are free again. */
const slots = new Map<string, { slot: number; key: string | undefined }>();
const free: number[] = [];
let slotsUsed = 0;
/** Grants that were lost before their handler has returned. */
const lost = new Set<string>();
let toGiveUp: GiveUp[] = [];
/** The ticket of the heartbeat whose response counts. */
let awaited: number | undefined;
/**
 * Until when the cluster may hold the partitions. A jump does not move it: after a mere step of the
 * wall clock, the cluster's lease is still running.
 */
let heldUntil = -1;
let timer: NodeJS.Timeout | undefined;
let phase: 'running' | 'stopping' | 'leaving' = 'running';
/** The causes of failure that are in the log since the last accepted heartbeat. */
const causes = new Set<string>();
let notices: string[] = [];

function post(message: FromThread): void {
  port.postMessage(message);
}

function memberPath(): string {
  return `${groupPath(group)}/members/${encodeURIComponent(machine.config.member_id)}`;
}

function name([topic, partition, token]: Grant): string {
  return `${topic}:${partition}:${token}`;
}

/** Returns whether there was a new jump. */
function noteJumps(): boolean {
  const total = jumps.total();
  if (total <= machine.jumps) return false;
  applyEffects();
  machine.noteJumps(total, now());
  return true;
}

function step(): void {
  clearTimeout(timer);
  if (phase === 'leaving') return;
  noteJumps();
  const time = now();
  machine.tick(time);
  times.isCutOff = machine.isCutOff;
  giveUp(time);
  // If the event loop of the program is blocked for too long, others take over.
  const isStalled = time - times.loopRan > stallTimeout;
  if (isStalled) {
    const text = `the event loop was blocked for more than stallTimeout (${stallTimeout} ms)`;
    reportCause('stalled', 'warn', `${text}, so the lease is not renewed`);
  }
  if (stalls.takeDue(time)) machine.hurryHeartbeat(time);
  const next = isStalled ? null : machine.nextHeartbeat(time);
  // The heartbeat that acknowledges a grant must list it if it is stalled.
  applyEffects();
  if (next) void send(next);
  times.listedCount = machine.stoppingCount + stalls.count;
  if (phase === 'stopping' && machine.canLeave()) {
    phase = 'leaving';
    awaited = undefined;
    void leave();
    return;
  }
  const wakeup = Math.min(machine.nextWakeup(), stalls.due);
  const wait = Math.max(wakeup - now(), isStalled ? STALLED_MS : 1);
  timer = setTimeout(step, Math.min(wait, 1_000));
}

/**
 * A long poll that this heartbeat replaces stays open until the server ends it: a closed connection
 * looks like a crash.
 */
async function send(next: Heartbeat): Promise<void> {
  awaited = next.ticket;
  const limit = next.timeout_ms + Number(next.body['wait_ms']);
  const options = { hedged: next.hedged };
  const joins = next.body['member_epoch'] === 0;
  const report = stalls.report((granted) => machine.hasGrant(withoutKey(granted)), now());
  const stalled = next.body['obeys_taken'] ? report : undefined;
  const answer = await client.request(
    'POST',
    `${memberPath()}/heartbeat`,
    joins ? { ...next.body, ...join } : { ...next.body, load: meter.report(now()), stalled },
    limit,
    options,
  );
  for (const text of client.identity.takeWarnings()) post({ kind: 'log', level: 'warn', text });
  if (awaited !== next.ticket) return;
  if (joins && join.singleton && answer.failure?.code === 'INVALID_FIELD') {
    post({ kind: 'refused', failure: answer.failure });
    return;
  }
  noteJumps();
  machine.handleResponse(next.ticket, outcome(answer, joins), now());
  if (answer.failure && joins) followMajority();
  if (answer.failure && machine.epoch > 0) stopIfReplaced();
  step();
}

/** After a failed join, when the member has no lease and has stopped all partitions. */
function followMajority(): void {
  if (!client.identity.followMajority()) return;
  // Revisions belong to one cluster.
  if (machine.seen > 0) machine.resetIncarnation(true);
  machine.hurryRetry(now());
}

/** A new cluster does not know this lease, and grants the partitions to others. */
function stopIfReplaced(): void {
  const { identity } = client;
  if (identity.replacement.isConfirmed()) {
    const text = 'the cluster has been replaced, so this member ends its lease';
    post({ kind: 'log', level: 'error', text });
    identity.staysUntil = heldUntil;
    machine.expire(now());
  } else if (identity.replacement.isSuspected()) machine.hurryRetry(now());
}

/** What an answer means to the machine. Logs what is new about it. */
function outcome({ body, failure }: Answer, joins: boolean): Outcome {
  if (body && isResponse(body)) {
    reportSuccess(body);
    if (body.accepts?.includes('load')) meter.start(now());
    else meter.stop();
    stalls.isAccepted = body.accepts?.includes('stalled') ?? false;
    return { response: body };
  }
  reportFailure(failure ?? noAnswer('the heartbeat response did not come from Baton').failure);
  // Another node may accept the token before the lease expires.
  if (!joins && failure?.code === 'UNAUTHENTICATED') return null;
  return failure?.problem ? { problem: failure.problem as unknown as Problem } : null;
}

function isResponse(body: Record<string, unknown>): body is Record<string, unknown> & Response {
  const numbers = ['member_epoch', 'heartbeat_interval_ms', 'lease_ms', 'assignment_revision'];
  return (
    numbers.every((field) => typeof body[field] === 'number') &&
    ['pending_revocation', 'taken'].every((field) => Array.isArray(body[field]))
  );
}

function reportCause(cause: string, level: 'warn' | 'error', text: string): void {
  if (!causes.has(cause)) post({ kind: 'log', level, text });
  causes.add(cause);
}

function reportFailure({ code, message, retriable, problem }: Failure): void {
  const text = `heartbeat failed, retrying: ${message}`;
  // The detail of a problem can differ each time.
  reportCause(problem ? code : message, retriable ? 'warn' : 'error', text);
  if (client.tokenProblem) reportCause(client.tokenProblem, 'warn', client.tokenProblem);
}

function reportSuccess(body: Record<string, unknown>): void {
  if (causes.size > 0)
    post({ kind: 'log', level: 'info', text: 'connected: heartbeats succeed again' });
  causes.clear();
  const list = (body['notices'] ?? []) as { code: string; detail: string }[];
  // A revocation that is not confirmed yet is usual while a handler finishes.
  const found = list.filter((n) => n.code !== 'REVOCATION_UNCONFIRMED').map((n) => n.detail);
  if (client.tokenProblem) found.push(client.tokenProblem);
  const noKeys = list.find((n) => n.code === 'NO_KEYS')?.detail;
  for (const text of found.filter((text) => !notices.includes(text))) {
    post({ kind: 'log', level: text === noKeys ? 'info' : 'warn', text });
  }
  notices = found;
}

function applyEffects(): void {
  const effects: Effect[] = [];
  for (const effect of machine.takeEffects()) {
    const last = effects.at(-1);
    // The machine reports partitions one by one when they are given up or reach their cap.
    const isOfPartitions = effect[0] === 'lose' || effect[0] === 'revoke';
    if (isOfPartitions && last?.[0] === effect[0] && last[2] === effect[2]) {
      for (const granted of effect[1]) last[1].push(granted);
    } else effects.push(effect);
  }
  effects.forEach(apply);
  // A member that was removed has no lease, even if it had no partition to lose.
  if (machine.epoch === 0) times.deadline = -1;
}

function apply(effect: Effect): void {
  switch (effect[0]) {
    case 'lease':
      times.deadline = effect[1] + machine.jumps;
      heldUntil = effect[1];
      break;
    case 'grant':
      post({ kind: 'grant', grants: effect[1].map(take) });
      break;
    case 'revoke':
      effect[1].forEach(stopMeasuring);
      post({ kind: 'revoke', granted: effect[1].map(withKey) });
      break;
    case 'stop':
      for (const granted of effect[1]) setEnd(granted, -1);
      break;
    case 'lose':
      effect[1].forEach(stopMeasuring);
      for (const granted of effect[1]) {
        setEnd(granted, -1);
        lost.add(name(granted));
      }
      post({
        kind: 'lose',
        granted: effect[1].map(withKey),
        reason: effect[2],
        // A taken partition's own lease has expired already.
        heldUntil: effect[2] === 'taken' ? -1 : heldUntil,
      });
      break;
    case 'cap':
      for (const granted of effect[1]) setEnd(granted, effect[2] + machine.jumps);
      break;
    case 'prepare':
      post({ kind: 'prepare', preparations: effect[1] });
      break;
    case 'use':
    case 'discard':
      stalls.endPreparations(effect[1], effect[0] === 'use');
      post({ kind: effect[0], ids: effect[1] });
      break;
    case 'joined':
      post({ kind: 'joined' });
      break;
  }
}

function take(granted: Granted): { granted: Grant; slot: number; isStalled: boolean } {
  const slot = free.pop() ?? slotsUsed++;
  times.grant(slot, granted[2]);
  meter.grant(slot, granted);
  const { name: key, value } = machine.assignment.describeKey(granted) ?? {};
  slots.set(name(granted), { slot, key });
  const isStalled = stalls.noteGrant(withKey(granted));
  return { granted: [...granted, key, value], slot, isStalled };
}

function withKey(granted: Granted): Grant {
  return [...granted, slots.get(name(granted))?.key];
}

function withoutKey([topic, partition, token]: Grant): Granted {
  return [topic, partition, token];
}

function setEnd(granted: Granted, time: number): void {
  const slot = slots.get(name(granted))?.slot;
  if (slot !== undefined) times.setEnd(slot, time);
}

function stopMeasuring(granted: Granted): void {
  const slot = slots.get(name(granted))?.slot;
  if (slot !== undefined) meter.revoke(slot);
}

/** The program has stopped these partitions. */
function finish(all: Granted[]): void {
  const time = now();
  // A lease that expires now turns revocations into losses.
  machine.tick(time);
  applyEffects();
  const stopped = { lost: [] as Granted[], revoke: [] as Granted[] };
  for (const granted of all) {
    stopped[lost.delete(name(granted)) ? 'lost' : 'revoke'].push(granted);
    setEnd(granted, -1);
    const slot = slots.get(name(granted))?.slot;
    if (slot !== undefined) free.push(slot);
    slots.delete(name(granted));
  }
  for (const kind of ['lost', 'revoke'] as const) {
    if (stopped[kind].length > 0) machine.callbackFinished(kind, stopped[kind], time);
  }
}

function noteCalls(events: CallEvent[]): void {
  const time = now();
  for (const event of events) stalls.noteCall(event, time);
}

function giveUp(time: number): void {
  const results = toGiveUp.splice(0, GIVE_UP_MAX - machine.givenUpCount).map((item) => ({
    ...item,
    done: machine.giveUp(withoutKey(item.granted), item.reason, false, time),
  }));
  if (results.length === 0) return;
  // The program learns first why a partition could not be given up.
  applyEffects();
  post({ kind: 'givenUp', results });
}

async function leave(): Promise<void> {
  times.deadline = -1;
  // Without a cluster, no join was sent.
  if (!client.identity.needsSurvey) await announceLeave();
  client.close();
  post({ kind: 'left' });
}

async function announceLeave(): Promise<void> {
  const { failure } = config.instance_id ? await leaveStatic() : await sendLeave(machine.seen);
  if (failure && !['UNKNOWN_MEMBER', 'UNKNOWN_GROUP'].includes(failure.code)) {
    const text = `could not leave the group, so the session must expire: ${failure.message}`;
    post({ kind: 'log', level: 'warn', text });
  }
}

function sendLeave(revision: number, more = ''): Promise<Answer> {
  const query = `incarnation=${hex128(machine.incarnation)}&assignment_revision=${revision}${more}`;
  return client.persist('DELETE', `${memberPath()}?${query}`, LEAVE_MS);
}

/** A static leave must name the newest revision. If there is a newer one, a heartbeat tells it. */
async function leaveStatic(): Promise<Answer> {
  const answer = await sendLeave(machine.seen, '&static=true');
  if (answer.failure?.code !== 'STALE_LEAVE' || machine.epoch === 0) return answer;
  const { body } = await client.persist('POST', `${memberPath()}/heartbeat`, LEAVE_MS, {
    member_epoch: machine.epoch,
    incarnation: hex128(machine.incarnation),
    assignment_revision: machine.seen,
    owned: [],
  });
  return body && isResponse(body) ? sendLeave(body.assignment_revision, '&static=true') : answer;
}

function ask(question: Question, timeout: number): Promise<Answer> {
  switch (question.kind) {
    case 'commit':
      return offsets.commits.add(question.commit, timeout);
    case 'committed':
      return offsets.read(question.place, timeout);
    case 'topic':
      return client.persist('GET', `/v1/topics/${encodeURIComponent(question.topic)}`, timeout);
  }
}

port.on('message', (message: ToThread) => {
  switch (message.kind) {
    case 'ask':
      void ask(message.question, message.timeout).then((answer) => {
        post({ kind: 'answer', id: message.id, answer });
      });
      return;
    case 'report':
      noteCalls(message.calls);
      finish(message.finished.map(withoutKey));
      toGiveUp = toGiveUp.concat(message.giveUp);
      break;
    case 'prepared':
      for (const { id, error } of message.reports) {
        machine.prepared(id, error, now());
        if (error === undefined) stalls.notePrepared(id);
      }
      break;
    case 'leave':
      if (phase !== 'running') return;
      phase = 'stopping';
      // The statement that a member leaves would move its partitions to others.
      if (config.instance_id) machine.leave();
      else if (join.prepares) machine.handOver(message.limit, finishTimeout, now());
      else machine.leaveWithin(message.limit, now());
      break;
  }
  step();
});
setInterval(() => {
  if (noteJumps()) step();
}, JUMPS_MS).unref();
step();
