// A change costs the same however many keys the member holds.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { now } from '../dist/clock.js';
import { SharedLoads } from '../dist/load.js';
import { Log } from '../dist/log.js';
import { Machine } from '../dist/machine.js';
import { SharedTimes } from '../dist/shared.js';
import { Handlers } from '../dist/work.js';

const range = (count) => [...Array(count).keys()];
const grant = (n) => ['@keys', n, 1];
const listing = (partitions) => [{ topic: '@keys', partitions }];
const keys = (numbers) => listing(numbers.map((n) => ({ partition: n, token: 1, key: `k${n}` })));

/** Answers the heartbeat that is due at time 0, and returns its body. */
function exchange(machine, revision, fields) {
  const { ticket, body } = machine.nextHeartbeat(0);
  const response = {
    member_epoch: 1,
    heartbeat_interval_ms: 1_000,
    lease_ms: 10_000,
    assignment_revision: revision,
    assignment: null,
    pending_revocation: [],
    taken: [],
    accepts: ['obeys_taken', 'leaving_ms', 'give_up', 'differences'],
    ...fields,
  };
  machine.handleResponse(ticket, { response }, 0);
  return body;
}

function joined(count) {
  const config = { topics: ['@keys'], long_poll_ms: 2_000, request_timeout_ms: 1_500 };
  const machine = new Machine(config, () => 0n);
  exchange(machine, 1, { assignment: keys(range(count)) });
  return machine;
}

/** The total size of the maps and sets over which `call` iterates. */
function countVisits(call) {
  let visits = 0;
  const methods = [Map.prototype, Set.prototype].flatMap((type) =>
    [Symbol.iterator, 'keys', 'values', 'entries', 'forEach'].map((name) => [
      type,
      name,
      type[name],
    ]),
  );
  for (const [type, name, method] of methods) {
    type[name] = function (...args) {
      visits += this.size;
      return method.apply(this, args);
    };
  }
  try {
    call();
  } finally {
    for (const [type, name, method] of methods) type[name] = method;
  }
  return visits;
}

/** Handlers that have returned and keep their keys, without a lease thread. */
async function holding(t, count) {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const [times, posted] = [new SharedTimes(), []];
  times.deadline = now() + 600_000;
  const handlers = new Handlers({
    handler: () => undefined,
    owner: {
      endOf: (guard) => handlers.endOf(guard),
      noteExpiry: (guard) => handlers.noteExpiry(guard),
    },
    times,
    loads: new SharedLoads(),
    log: new Log('g', { info() {}, warn() {}, error() {} }),
    post: (message) => posted.push(message),
    progressTimeout: Infinity,
  });
  for (const slot of range(count)) times.grant(slot, 1);
  const grants = range(count).map((slot) => ({ granted: [...grant(slot), `k${slot}`], slot }));
  handlers.apply({ kind: 'grant', grants });
  await turn();
  handlers.watch();
  return { handlers, times, posted };
}

test('the steps of a change do not depend on the other keys', () => {
  const cost = (count) => {
    const machine = joined(count);
    return countVisits(() => {
      exchange(machine, 2, { granted: keys([count]), assignment_count: count + 1 });
      exchange(machine, 3, { granted: [], assignment_count: count, taken: listing([0]) });
      machine.callbackFinished('revoke', [grant(0)], 0);
      assert.deepEqual(exchange(machine, 3).owned, []);
      exchange(machine, 3);
      machine.nextWakeup();
    });
  };
  assert.equal(cost(2_000), cost(10));
});

test('a long poll lists only the keys that are stopping', () => {
  const machine = joined(100);
  const rest = { granted: [], assignment_count: 98 };
  exchange(machine, 2, { ...rest, pending_revocation: listing([3, 7]) });
  // Key 3 is lost, but its handler still runs.
  const body = exchange(machine, 3, { ...rest, pending_revocation: listing([7]) });
  assert.deepEqual([body.wait_ms > 0, body.owned], [true, listing([3, 7])]);
  assert.deepEqual(exchange(machine, 3).owned, listing([3, 7]));
});

test('the watch skips working keys, and still finds an expired guard', async (t) => {
  const { handlers, times, posted } = await holding(t, 100);
  const visits = countVisits(() => handlers.watch());
  assert.equal(visits, 0);

  const [guard, { deadline }] = [handlers.guard('k7'), times];
  times.deadline = -1;
  assert.equal(guard.active, false);
  handlers.watch();
  // A renewal arrives too late for this guard.
  times.deadline = deadline;
  handlers.watch();
  t.mock.timers.tick(1);
  const givenUp = posted.flatMap(({ giveUp }) => giveUp.map(({ granted }) => granted[3]));
  assert.deepEqual([givenUp, guard.signal.aborted], [['k7'], true]);
});

test('a report waits only for the keys that a heartbeat lists', async (t) => {
  const { handlers, times, posted } = await holding(t, 2_000);
  const release = async (n) => {
    handlers.apply({ kind: 'revoke', granted: [[...grant(n), `k${n}`]] });
    await turn();
    t.mock.timers.tick(1);
    return posted.length;
  };
  assert.equal(await release(0), 1);
  times.listedCount = 1_000;
  assert.equal(await release(1), 1);
  t.mock.timers.tick(1_000);
  assert.equal(posted.length, 2);
});
