// What is specific to Node.js in a member, against a real server. The rest is in ../../scenarios.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { after, before, test } from 'node:test';
import { now } from '../dist/clock.js';
import { BatonError, Lost, Member, run, sleep } from '../dist/index.js';
import { TestGuard } from '../dist/testing.js';
import { missing, recorder, Server, until } from './server.js';

const options = { skip: missing };
const work = async (tenant) => {
  while (await sleep(100, tenant.signal)) tenant.check();
};
/** Blocks the event loop without using CPU time. */
const block = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
let server;

before(async () => {
  if (!missing) server = await Server.start();
});
after(() => server?.stop());

function member(group, handler, more = {}) {
  return new Member(handler, {
    group,
    topic: 'tenants',
    servers: server.address,
    logger: recorder(),
    ...more,
  });
}

test('a blocked event loop keeps its partitions', options, async () => {
  await server.shortenSessions('blocked');
  const m = member('blocked', work);
  await until(() => m.guards.length === 6);
  const { guards } = m;
  const tokens = guards.map((guard) => guard.check());
  block(4_000);
  assert.deepEqual(
    guards.map((guard) => guard.check()),
    tokens,
  );
  await m.leave();
});

test('a member whose event loop has stalled gives up', options, async () => {
  await server.shortenSessions('stalled');
  const logger = recorder();
  const m = member('stalled', work, { stallTimeout: 1_000, logger });
  await until(() => m.guards.length === 6);
  const { guards } = m;
  block(5_000);
  for (const guard of guards) assert.throws(() => guard.check(), Lost);
  await until(() => logger.count(/stallTimeout/));
  await m.leave();
});

test('a function that does not end costs nothing but its partition', options, async () => {
  let release;
  const blocked = new Promise((resolve) => (release = resolve));
  const m = member('hangs', (tenant) => (tenant.partition === 0 ? blocked : work(tenant)));
  await until(() => m.guards.length === 6);
  assert.equal(await m.leave(500), false);
  await m.ended;
  release();
});

test('a guard for unit tests', async () => {
  const tenant = new TestGuard({ topic: 'tenants', partition: 3, token: 9 });
  assert.deepEqual([tenant.check(), tenant.resource], [9, 'group/tenants:3']);
  assert.equal(await tenant.committedWithMetadata(), undefined);
  await tenant.commit(3, { metadata: 'cursor' });
  assert.deepEqual(await tenant.committedWithMetadata(), { offset: 3, metadata: 'cursor' });
  await tenant.commit(4);
  assert.deepEqual(await tenant.committedWithMetadata(), { offset: 4, metadata: '' });
  assert.equal(await tenant.committed(), 4);
  tenant.askBack();
  assert.deepEqual([tenant.signal.aborted, tenant.check()], [true, 9]);
  tenant.takeAway();
  assert.throws(() => tenant.check(), Lost);
});

test('every way to throw is a failure, and the reason reaches the server', options, async () => {
  const thrown = [new Lost('early'), undefined, Object.create(null), `a\nb${'😀'.repeat(200)}`];
  const handler = ({ partition }) => {
    if (partition < thrown.length) throw thrown[partition];
    if (partition === 4) return { then: (_, reject) => reject(new Error('thenable')) };
    return (async function* () {})();
  };
  const logger = recorder();
  const m = member('throws', handler, { maxFailures: 1, logger });
  const tokens = async () =>
    (await server.call('GET', '/v1/groups/throws/assignment'))?.partitions.map((p) => p.token) ??
    [];
  await until(() => logger.count(/granted/));
  for (const reason of ['early', 'undefined', 'null prototype', 'a b😀', 'thenable', 'generator']) {
    await until(() => logger.count(new RegExp(`given up: failed 1 times: .*${reason}`)));
  }
  const before = Math.max(...(await tokens()));
  await until(async () => (await tokens()).every((token) => token > before));
  assert.equal(logger.count(/: lost|INVALID_(FIELD|JSON)/), 0, logger.lines.join('\n'));
  await m.leave();
});

for (const canGiveUp of [true, false]) {
  test(`a guard stays failed after a late renewal; give_up: ${canGiveUp}`, options, async (t) => {
    const servers = await server.proxy(t, async (_, forward) => {
      const { status, body } = await forward();
      return { status, body: canGiveUp ? body : body.replace('"give_up"', '"other"') };
    });
    const m = member(`late-${canGiveUp}`, (guard) => sleep(Infinity, guard.signal), { servers });
    const guard = await until(() => m.guards[0]);
    // What the guard sees just before a renewal arrives.
    const expired = now();
    t.mock.method(m, 'endOf', () => expired, { times: 1 });
    assert.equal(guard.active, false);
    assert.throws(() => guard.check(), Lost);
    const next = await until(() => m.guards.find(({ partition }) => partition === guard.partition));
    assert.deepEqual([next.token > guard.token, guard.signal.aborted], [canGiveUp, true]);
    await m.leave();
  });
}

test('a handler can await leave', options, async () => {
  const results = [];
  const m = member('leaves', async () => results.push(await m.leave(Infinity)));
  await m.ended;
  assert.deepEqual(results, Array(6).fill(false));
  assert.deepEqual([await m.leave(), m.connected, await server.owned('leaves')], [true, false, []]);
});

test('a signal stops run, and a commit fails afterwards', options, async () => {
  const listeners = process.listenerCount('SIGINT');
  const [stop, logger, guards] = [new AbortController(), recorder(), []];
  const settings = { group: 'signal', topic: 'tenants', servers: server.address, logger };
  const ended = run((guard) => guards.push(guard), { ...settings, signal: stop.signal, tpoic: 1 });
  await until(() => guards.length === 6);
  stop.abort();
  await ended;
  assert.deepEqual(await server.owned('signal'), []);
  assert.equal(process.listenerCount('SIGINT'), listeners);
  await assert.rejects(guards[0].commit(1), { code: 'MEMBER_ENDED' });
  for (const line of [/tpoic is unknown/, /tenants:0-5: granted/, /tenants:0-5: released/]) {
    assert.equal(logger.count(line), 1, logger.lines.join('\n'));
  }
});

test('commits share requests, stay in order, and fail alone', options, async (t) => {
  await server.declare('many', 300);
  let requests = 0;
  const servers = await server.proxy(t, ({ url }, forward) => {
    if (url.includes('/offsets')) requests += 1;
    return forward();
  });
  const m = member('commits', () => undefined, { topic: 'many', servers });
  await until(() => m.guards.length === 300);
  const [{ guards }, patient] = [m, { timeout: 60_000 }];
  const commits = guards.flatMap((g) => [g.commit(999, patient), g.commit(g.partition, patient)]);
  for (const [offset, metadata, code] of [
    [-1, '', 'INVALID_OFFSET'],
    [NaN, '', 'INVALID_OFFSET'],
    [1, 'x'.repeat(2e6), 'OFFSET_METADATA_TOO_LARGE'],
  ]) {
    const error = await guards[0].commit(offset, { metadata, ...patient }).catch((error) => error);
    assert.deepEqual(
      [error.code, error instanceof RangeError, error instanceof BatonError],
      [code, true, true],
    );
  }
  await Promise.all(commits);
  assert.ok(requests < 100, `${requests} requests`);
  const stored = await Promise.all(guards.map((guard) => guard.committed(patient)));
  assert.deepEqual(
    stored,
    guards.map(({ partition }) => partition),
  );
  await m.leave();
});

test('no response of a proxy ends the member, and each is logged once', options, async (t) => {
  const pages = [
    { status: 200, body: '{}' },
    { status: 200, body: '<html>' },
    { status: 400, body: '{"code": "BAD_REQUEST"}' },
  ];
  const queue = [...pages, ...pages];
  const servers = await server.proxy(t, (_, forward) => queue.shift() ?? forward());
  const logger = recorder();
  const m = member('pages', work, { servers, logger });
  await until(() => m.guards.length === 6);
  for (const line of [/did not come from Baton/, /HTTP 200/, /HTTP 400/, /succeed again/]) {
    assert.equal(logger.count(line), 1, logger.lines.join('\n'));
  }
  await m.leave();
});

test('a static leave succeeds although the assignment has just changed', options, async (t) => {
  let other, heartbeat;
  const statuses = [];
  const servers = await server.proxy(t, async (request, forward) => {
    if (request.method === 'POST') heartbeat = request;
    if (request.method !== 'DELETE') return forward();
    // A heartbeat that is still on its way brings the other member's partitions.
    await other.leave();
    await until(async () => {
      if ((await server.owned('static')).length === 6) return true;
      await server.call('POST', heartbeat.url, { ...JSON.parse(heartbeat.body), wait_ms: 0 });
    });
    const answer = await forward();
    statuses.push(answer.status);
    return answer;
  });
  const logger = recorder();
  const m = member('static', work, { servers, instanceId: 'a', logger });
  other = member('static', work);
  await until(() => m.guards.length === 3 && other.guards.length === 3);
  await m.leave();
  assert.deepEqual([statuses[0], statuses.at(-1), logger.count(/could not leave/)], [409, 204, 0]);
  assert.equal((await server.owned('static')).length, 6);
});

test('a missing topic is named, even to a logger that throws', options, async (t) => {
  const stderr = t.mock.method(console, 'error', () => undefined);
  const fail = () => assert.fail('the logger is broken');
  const m = member('idle', work, {
    topic: 'nothing',
    logger: { info: fail, warn: fail, error: fail },
  });
  await until(() =>
    stderr.mock.calls.some((call) => /nothing does not exist/.test(call.arguments[0])),
  );
  // The warning can reach this thread before the lease does.
  await until(() => m.connected);
  await m.leave();
});

test('a long poll that a report replaces stays open', options, async (t) => {
  let [closed, polls, finish] = [0, 0, undefined];
  const relay = createServer((socket) => {
    const node = connect(server.address.split(':')[1], '127.0.0.1');
    for (const end of [socket, node]) end.on('error', () => undefined);
    socket.on('data', (data) => (polls += /"wait_ms":[1-9]/.test(data)));
    socket.on('close', () => (closed += 1));
    socket.pipe(node).pipe(socket);
  });
  await once(relay.listen(0, '127.0.0.1'), 'listening');
  t.after(() => relay.close());
  const owner = member('replaced', work);
  await until(() => owner.guards.length === 6);
  const loaded = new Promise((resolve) => (finish = resolve));
  const servers = `127.0.0.1:${relay.address().port}`;
  const m = member('replaced', work, { servers, prepare: () => loaded });
  await until(() => polls > 0);
  const before = closed;
  finish();
  await until(() => m.guards.length === 3);
  const after = closed;
  await Promise.all([owner.leave(), m.leave()]);
  assert.equal(after, before);
});
