#!/usr/bin/env node
// A worker for the process tests of `chaos-tests/processes`, as `worker.rs` there.
//
// Its members write to a sink and log their beliefs. On SIGTERM they leave, and it ends with status
// 0. SIGUSR2 blocks the event loop.
import { openSync, readFileSync, writeSync } from 'node:fs';
import { connect } from 'node:net';
import { createInterface } from 'node:readline';
import { parseArgs } from 'node:util';
import { jumps } from '../dist/clock.js';
import { Lost, Member, sleep } from '../dist/index.js';

const text = { type: 'string' };
const number = (value) => ({ type: 'string', default: String(value) });
const { values: o } = parseArgs({
  options: {
    name: text,
    servers: text,
    group: text,
    topic: text,
    sink: text,
    file: text,
    members: number(1),
    'turn-ms': number(200),
    'commit-every-ms': number(1_000),
    'slow-write-ms': number(0),
    'block-ms': number(4_000),
    'prepare-ms': text,
    'max-partitions': text,
  },
});
const file = openSync(o.file, 'a');
const offset = clockOffset();
/** The number of the last commit. Those of one partition are in order. */
let calls = 0;

/** Nanoseconds of the clock that all workers use. `/proc/uptime` has it in steps of 10 ms. */
function time() {
  return process.hrtime.bigint() + offset;
}

/** The difference between both clocks, seen when the slow one moves on. */
function clockOffset() {
  const now = () => Math.round(Number.parseFloat(readFileSync('/proc/uptime', 'latin1')) * 1_000);
  const samples = Array.from({ length: 5 }, () => {
    const before = now();
    let uptime = before;
    while (uptime === before) uptime = now();
    return BigInt(uptime) * 1_000_000n - process.hrtime.bigint();
  });
  // A pause between both readings makes it smaller.
  return samples.reduce((a, b) => (a > b ? a : b));
}

/** Each record is one write, so a kill loses no event. */
function log(...fields) {
  writeSync(file, `${fields.join(' ')}\n`);
}

/** Accepts writes only under the token that was registered last. */
class Sink {
  #answers = [];
  #turn = Promise.resolve();

  constructor(address) {
    const [host, port] = address.split(':');
    this.socket = connect({ host, port: Number(port), noDelay: true });
    createInterface({ input: this.socket }).on('line', (line) => this.#answers.shift()(line));
  }

  /** Sends the line that `write` returns, after the answers to all others. */
  send(write) {
    const answer = this.#turn.then(async () => {
      const [first, second] = write();
      const received = new Promise((resolve) => this.#answers.push(resolve));
      this.socket.write(first);
      if (Number(o['slow-write-ms'])) await sleep(Number(o['slow-write-ms']), stop.signal);
      this.socket.write(second);
      return received;
    });
    this.#turn = answer.catch(() => undefined);
    return answer;
  }
}

/** The function of a member. It counts in the sink: each write depends on the value before it. */
function handler(member, label, sink) {
  return async (guard, prepared = 0) => {
    const { token } = guard;
    // The count is stale until the answer to the registration replaces it.
    let [count, isRegistered, committed, used] = [prepared, false, 0, time()];
    let commitAt = performance.now() + Number(o['commit-every-ms']);
    let failedCheck = false;
    // The lease may have expired since the grant, if the process was suspended.
    guard.check();
    log('grant', used, label, guard, token);
    try {
      do {
        const answer = await sink.send(() => {
          // The time is taken before the check, so the write began under the lease.
          const at = time();
          const deadline = BigInt(Math.floor(member().endOf(guard)) - jumps.total()) * 1_000_000n;
          guard.check();
          used = at;
          log('lease', at, label, deadline);
          log('use', at, label, guard, token);
          const [verb, value] = isRegistered ? ['write', ` ${count + 1}`] : ['register', ''];
          return [`${verb} ${guard} `, `${token} ${label}${value}\n`];
        });
        if (answer.startsWith('ok ')) [count, isRegistered] = [Number(answer.slice(3)), true];
        if (isRegistered && count > committed && performance.now() >= commitAt) {
          if (await commit(label, guard, count)) committed = count;
          commitAt = performance.now() + Number(o['commit-every-ms']);
        }
      } while (await sleep(Number(o['turn-ms']), guard.signal));
    } catch (error) {
      if (!(error instanceof Lost)) throw error;
      // After a freeze, the check fails before the lease thread reports the loss.
      failedCheck = true;
    } finally {
      // After a loss, others may have the partition for some time already.
      const isLost =
        failedCheck || member().endOf(guard) < 0 || guard.signal.reason instanceof Lost;
      if (isLost) log('fenced', time(), label, 'lost');
      log('stop', isLost ? used : time(), label, guard, token);
    }
  };
}

/** The `prepare` function of a member. Its state is the number of writes in the sink. */
function loader(label, sink) {
  return async (upcoming) => {
    const answer = await sink.send(() => ['read ', `${upcoming} ${label}\n`]);
    await sleep(Number(o['prepare-ms']), upcoming.signal);
    return Number(answer.slice(3));
  };
}

async function commit(label, guard, count) {
  const call = ++calls;
  log('commit', time(), label, call, guard, guard.token, call, count);
  try {
    await guard.commit(count, { timeout: 2_000 });
  } catch (error) {
    console.error(`${label}: commit: ${error}`);
    return false;
  }
  log('response', time(), label, call, guard, 'accepted');
  log('acked', time(), label, guard, guard.token, count);
  return true;
}

const stop = new AbortController();
process.on('SIGTERM', () => stop.abort());
process.on('SIGUSR2', () => {
  console.error(`blocked for ${o['block-ms']} ms`);
  const end = performance.now() + Number(o['block-ms']);
  while (performance.now() < end);
});
const members = Array.from({ length: Number(o.members) }, (_, i) => {
  const label = `${o.name}-${i}`;
  const { group, topic, servers } = o;
  const sink = new Sink(o.sink);
  const work = handler(() => member, label, sink);
  const options = { group, topic, servers, rebalanceTimeout: 20_000 };
  if (o['prepare-ms']) options.prepare = loader(label, sink);
  if (o['max-partitions']) options.maxPartitions = Number(o['max-partitions']);
  const member = new Member(work, options);
  return member;
});
while (await sleep(3_600_000, stop.signal));
await Promise.all(members.map((member) => member.leave()));
process.exit();
