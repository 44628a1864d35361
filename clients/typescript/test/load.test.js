// Load reports. That they reach the coordinator is tested in ../../scenarios.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Meter, SharedLoads } from '../dist/load.js';
import { TestGuard } from '../dist/testing.js';

/** A meter that has started at the time 0, with partition `n` of a topic in slot `n`. */
function started(partitions) {
  const loads = new SharedLoads();
  const meter = new Meter(loads);
  for (let slot = 0; slot < partitions; slot++) meter.grant(slot, ['t', slot, 1]);
  meter.start(0);
  return { loads, meter };
}

const named = (partitions, values) => [{ topic: 't', partitions, values }];

test('a report is due every 10 s, and only while the group takes reports', () => {
  const { loads, meter } = started(1);
  assert.equal(meter.report(9_999), undefined);
  meter.start(9_999);
  assert.ok(meter.report(10_000));
  assert.equal(meter.report(19_999), undefined);
  meter.stop();
  loads.add(0, 500);
  assert.equal(meter.report(60_000), undefined);
  meter.start(60_000);
  loads.add(0, 10);
  assert.deepEqual(meter.report(70_000).topics, named([0], [1]));
});

test("without addLoad, the process's CPU time is the rest", () => {
  const { meter } = started(2);
  const before = process.cpuUsage();
  while (process.cpuUsage(before).user < 50_000);
  const { unit, topics, rest } = meter.report(10_000);
  assert.deepEqual([unit, topics], ['cpu', []]);
  assert.ok(rest >= 0.005 && rest < 0.05, String(rest));
});

test('rates count from the start of the work, and leave out revoked partitions', () => {
  const { loads, meter } = started(4);
  for (const slot of [0, 1, 2, 3]) loads.add(slot, 100);
  loads.begin(1, 8_000);
  loads.begin(1, 9_000);
  loads.begin(2, 9_999);
  meter.revoke(3);
  const topics = named([2, 1, 0], [100, 50, 10]);
  assert.deepEqual(meter.report(10_000), { unit: 'own', topics, rest: 0 });
  meter.grant(3, ['t', 7, 2]);
  assert.deepEqual(meter.report(20_000).topics, named([0, 1, 2, 7], [0, 0, 0, 0]));
});

test('the 1,000 heaviest partitions are named, and no value is too large', () => {
  const { loads, meter } = started(1_003);
  for (let slot = 0; slot < 1_003; slot++) loads.add(slot, 10 * slot);
  loads.add(1_002, Number.MAX_VALUE);
  loads.add(1_002, Number.MAX_VALUE);
  const { topics, rest } = meter.report(10_000);
  assert.deepEqual([topics[0].values.length, topics[0].values[0], rest], [1_000, 1e12, 3]);
  loads.add(1_002, 10);
  assert.equal(meter.report(20_000).topics[0].values[0], 1);
});

test('addLoad takes finite numbers from 0, and the test guard sums them up', () => {
  const guard = new TestGuard();
  guard.addLoad();
  guard.takeAway();
  guard.addLoad(2.5);
  for (const n of [-1, NaN, Infinity, '3', null, 3n]) {
    assert.throws(() => guard.addLoad(n), { name: 'TypeError', code: 'INVALID_SETTING' });
  }
  assert.equal(guard.load, 3.5);
});
