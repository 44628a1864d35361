// Jumps of the wall clock. The scenarios step that of a whole worker.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { jumps, leaseNow } from '../dist/clock.js';
import { Guard } from '../dist/guard.js';
import { Lost } from '../dist/index.js';
import { Jumps } from '../dist/jumps.js';
import { Machine } from '../dist/machine.js';

/** Both clocks advance by the next of `pauses` before each reading. */
function fakeClocks() {
  const clocks = { time: 0, lead: 1e6, pauses: [] };
  const now = () => (clocks.time += clocks.pauses.shift() ?? 0);
  clocks.newJumps = () => new Jumps(now, () => now() + clocks.lead);
  return clocks;
}

const newMachine = () =>
  new Machine({ topics: ['t'], long_poll_ms: 2_000, request_timeout_ms: 1_500 }, () => 0n);

function accepted(revision, partitions, taken = []) {
  const grants = partitions.map((partition) => ({ partition, token: 1 }));
  const response = {
    member_epoch: 1,
    heartbeat_interval_ms: 1_000,
    lease_ms: 10_000,
    assignment_revision: revision,
    assignment: [{ topic: 't', partitions: grants }],
    pending_revocation: [],
    taken: taken.map((partition) => ({ topic: 't', partitions: [partition] })),
  };
  return { response };
}

test('only forward jumps are summed, and once for all threads', () => {
  const clocks = fakeClocks();
  const [first, second] = [clocks.newJumps(), clocks.newJumps()];
  second.memory = first.memory;
  const totals = [50, 1, -3_600_000, 20_000, -50].map((step) => {
    clocks.lead += step;
    assert.equal(first.total(), second.total());
    return first.total();
  });
  assert.deepEqual(totals, [0, 51, 51, 20_051, 20_051]);
});

test('a pause between two readings is no jump', () => {
  for (const step of [0, -1_000, 1_000]) {
    for (let readings = 0; readings < 6; readings++) {
      const clocks = fakeClocks();
      const counter = clocks.newJumps();
      clocks.lead += step;
      clocks.pauses = [0, 1_000, ...Array(readings).fill(0), 1_000];
      for (let call = 0; call < 5; call++) assert.equal(counter.total(), Math.max(step, 0));
    }
  }
});

test('the first check after a jump fails', (t) => {
  const end = leaseNow() + 600_000;
  const guard = new Guard({ endOf: () => end }, 't', 0, 1);
  let shift = 0;
  t.mock.method(jumps, 'wall', () => Date.now() + shift);
  for (const step of [5_000, -3_600_000]) {
    shift += step;
    guard.check();
  }
  shift += 596_000;
  assert.throws(() => guard.check(), Lost);
});

test('a faked Date is no jump', (t) => {
  const before = jumps.total();
  t.mock.timers.enable({ apis: ['Date'], now: Date.now() + 3_600_000 });
  assert.ok(jumps.total() - before < 3_000_000);
});

test('a jump moves the deadline, the caps and the heartbeat in flight', () => {
  const machine = newMachine();
  machine.handleResponse(machine.nextHeartbeat(0).ticket, accepted(1, [0, 1]), 0);
  assert.ok(machine.nextHeartbeat(0).body.wait_ms > 0);
  machine.takeEffects();

  machine.noteJumps(3_000, 1_000);
  assert.equal(machine.nextWakeup(), 7_000);
  const { ticket, body } = machine.nextHeartbeat(1_000);
  assert.equal(body.wait_ms, 0);

  machine.noteJumps(5_000, 1_000);
  machine.handleResponse(ticket, accepted(2, [0], [1]), 1_000);
  assert.deepEqual(machine.takeEffects().slice(0, 2), [
    ['cap', [['t', 1, 1]], 5_000],
    ['lease', 9_000],
  ]);

  machine.noteJumps(6_000, 1_000);
  machine.tick(4_000);
  machine.tick(8_000);
  assert.deepEqual(machine.takeEffects(), [
    ['lose', [['t', 1, 1]], 'taken', 4_000],
    ['lose', [['t', 0, 1]], 'lapsed', 8_000],
  ]);
});

test('a jump does not shorten the pause before a join', () => {
  const machine = newMachine();
  machine.handleResponse(machine.nextHeartbeat(0).ticket, null, 0);
  const due = machine.nextWakeup();
  machine.noteJumps(1_000, 0);
  assert.ok(due > 0 && machine.nextWakeup() === due);
});
