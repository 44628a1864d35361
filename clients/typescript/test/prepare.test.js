// `prepare` and `discard`, driven by the effects of the machine. The scenarios use a real server.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as settle } from 'node:timers/promises';
import { SharedLoads } from '../dist/load.js';
import { Log } from '../dist/log.js';
import { fence, fenced, register } from '../dist/postgres.js';
import { Preparations } from '../dist/preparations.js';
import { SharedTimes } from '../dist/shared.js';
import { TestUpcoming } from '../dist/testing.js';
import { Handlers } from '../dist/work.js';
import { recorder, until } from './server.js';

const move = (p) => ['t', p, 7, `k${p}`, false, 'owner:80'];
const standby = (p) => ['t', p, 7, `k${p}`, true, null];
const grant = (p) => ['t', p, 9, `k${p}`];

/** Each call of `prepare` and of the handler waits in `loads` or `works` until the test ends it. */
function setUp(t, concurrency, prepare) {
  const s = { loads: [], works: [], discarded: [], reports: [], finished: [], logger: recorder() };
  const call = (calls, fields) =>
    new Promise((resolve, reject) => calls.push({ ...fields, resolve, reject }));
  const log = new Log('g', s.logger);
  const post = ({ reports = [], finished = [] }) => {
    s.reports = s.reports.concat(reports);
    s.finished = s.finished.concat(finished);
  };
  const preparations = new Preparations({
    group: 'g',
    prepare: prepare ?? ((upcoming) => call(s.loads, { upcoming })),
    discard: (state) => s.discarded.push(state),
    concurrency,
    maxBackoff: 10,
    log,
    post,
  });
  s.handlers = new Handlers({
    handler: (guard, state) => call(s.works, { guard, state }),
    preparations,
    owner: { group: 'g', endOf: () => Infinity },
    times: new SharedTimes(),
    loads: new SharedLoads(),
    log,
    post,
    maxFailures: 3,
    maxBackoff: 10,
  });
  t.after(() => s.handlers.abandon());
  const apply = (...changes) => {
    for (const change of changes) s.handlers.apply(change);
    return settle();
  };
  const ids = (p) => [['t', p, 7]];
  s.prepare = (preparations) => apply({ kind: 'prepare', preparations });
  s.discard = (p) => apply({ kind: 'discard', ids: ids(p) });
  s.grant = (p) =>
    apply(
      { kind: 'use', ids: ids(p) },
      { kind: 'grant', grants: [{ granted: grant(p), slot: p }] },
    );
  s.revoke = (p) => apply({ kind: 'revoke', granted: [grant(p)] });
  s.started = () => s.loads.map(({ upcoming }) => upcoming.partition);
  return s;
}

function end(call, value) {
  if (value instanceof Error) call.reject(value);
  else call.resolve(value);
  return settle();
}

test('moves go before standbys, within the limit', async (t) => {
  const s = setUp(t, 1);
  await s.prepare([standby(0), standby(1), move(2), standby(3)]);
  await s.prepare([move(3)]);
  assert.deepEqual(s.started(), [2]);
  for (let i = 0; i < 4; i++) await end(s.loads[i]);
  assert.deepEqual(s.started(), [2, 3, 0, 1]);
  const { standby: isStandby, source } = s.loads[1].upcoming;
  assert.deepEqual([isStandby, source], [false, 'owner:80']);
  await until(() => s.reports.length === 4);
  assert.deepEqual([s.logger.count(/preparing$/), s.logger.count(/prepared$/)], [1, 1]);
});

test('a granted partition takes no slot, and has no guard until it is loaded', async (t) => {
  const s = setUp(t, 1);
  await s.prepare([move(0), move(1), move(2)]);
  await s.grant(0);
  await s.grant(2);
  assert.deepEqual(s.started(), [0, 1, 2]);
  assert.deepEqual([s.handlers.guard('k0'), s.handlers.guards], [undefined, []]);
  await end(s.loads[0], 'state');
  assert.equal(s.works[0].state, 'state');
  assert.equal(s.handlers.guard('k0'), s.works[0].guard);
  await s.revoke(0);
  assert.ok(!s.loads[0].upcoming.signal.aborted);
  await end(s.works[0]);
  assert.ok(s.loads[0].upcoming.signal.aborted);
  assert.deepEqual(s.discarded, []);
});

test('each state that no handler gets is discarded once', async (t) => {
  const s = setUp(t, 4);
  await s.prepare([0, 1, 2, 3].map(move));
  await end(s.loads[0], 'finished');
  await end(s.loads[3], 'abandoned');
  await s.discard(0);
  await s.discard(1);
  await s.grant(2);
  await s.revoke(2);
  // The release does not wait for `prepare`.
  await until(() => s.finished.length === 1);
  await end(s.loads[1], 'late');
  await end(s.loads[2], 'revoked');
  s.handlers.abandon();
  await settle();
  assert.ok(s.loads.every(({ upcoming }) => upcoming.signal.aborted));
  assert.deepEqual([s.discarded, s.works], [['finished', 'late', 'revoked', 'abandoned'], []]);
});

test('failures are reported and retried, and a state is used once', async (t) => {
  const s = setUp(t, 1);
  await s.prepare([move(0)]);
  await end(s.loads[0], new RangeError('no\nsnapshot'));
  assert.ok(s.loads[0].upcoming.signal.aborted);
  await end(await until(() => s.loads[1]), 'first');
  await until(() => s.reports.length === 2);
  assert.deepEqual(
    s.reports.map(({ error }) => error),
    ['RangeError: no snapshot', undefined],
  );
  await s.grant(0);
  await end(s.works[0], new Error('the database is down'));
  assert.equal(s.handlers.guard('k0'), undefined);
  await end(await until(() => s.loads[2]), 'second');
  assert.deepEqual([s.works.map(({ state }) => state), s.discarded], [['first', 'second'], []]);
});

test('many partitions are prepared with two log lines', async (t) => {
  const s = setUp(t, 4, () => undefined);
  await s.prepare(Array.from({ length: 1_000 }, (_, p) => standby(p)));
  assert.equal(s.logger.lines.length, 2);
  assert.match(s.logger.lines[1], /1000 keys\): prepared$/);
});

test('the fence refuses an upcoming partition', async () => {
  for (const call of [register, fenced, fence]) {
    await assert.rejects(call({}, new TestUpcoming({ key: 'acme' })), /acme is upcoming/);
  }
});
