// Named keys, the router and singleton jobs, against a real server.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { after, before, test } from 'node:test';
import { Keys, Lost, Member, NotOwner, Router, singleton, sleep } from '../dist/index.js';
import { TestGuard } from '../dist/testing.js';
import { missing, recorder, reservePort, Server, until } from './server.js';

const options = { skip: missing };
const NAMES = ['..', 'a/b', 'a b+c&d', '100%', '<b>"', '__proto__', '🙂', 'tenants:1'];
const idle = (guard) => sleep(Infinity, guard.signal);
let server, connection;

before(async () => {
  if (missing) return;
  server = await Server.start();
  connection = { servers: server.address };
});
after(() => server?.stop());

function member(t, group, more = {}, handler = idle) {
  const m = new Member(handler, { group, keys: true, logger: recorder(), ...connection, ...more });
  t.after(() => m.leave());
  return m;
}

function router(t, group, more = {}) {
  const r = new Router(group, { ...connection, ...more });
  t.after(() => r.close());
  return r;
}

function node(t, ...args) {
  const env = { ...process.env, BATON_SERVERS: server.address };
  const cwd = new URL('..', import.meta.url);
  const child = spawn(process.execPath, args, { cwd, env, stdio: ['ignore', 'pipe', 'ignore'] });
  t.after(() => child.kill('SIGKILL'));
  return Object.assign(child, { closed: once(child, 'close') });
}

test('the resource of a key is unambiguous', () => {
  for (const [group, key, resource] of [
    ['billing', 'acme', 'billing/@acme'],
    ['a/b', 'c/100%', 'a/b/@c%2F100%25'],
    ['g', 't:1', 'g/@t:1'],
  ]) {
    const guard = new TestGuard({ group, key });
    assert.deepEqual([guard.resource, guard.key, String(guard)], [resource, key, key]);
  }
});

test('a test guard refuses what the server refuses', async () => {
  const guard = new TestGuard({ key: 'acme' });
  await guard.commit(7, { metadata: 'é'.repeat(2_048) });
  for (const [offset, metadata, code] of [
    [-1, '', 'INVALID_OFFSET'],
    [1.5, '', 'INVALID_OFFSET'],
    [1, 'é'.repeat(2_049), 'OFFSET_METADATA_TOO_LARGE'],
    [1, '\ud800', 'INVALID_FIELD'],
  ]) {
    await assert.rejects(guard.commit(offset, { metadata }), { code });
  }
  assert.equal(await guard.committed(), 7);
});

test('values and pools are reported and listed', options, async () => {
  const keys = new Keys('values', connection);
  await keys.add(['acme', { key: 'bolt', value: 'blue' }], { value: 'red', pool: 'eu' });
  const { changed, movedCount } = await keys.add('acme', { value: '', pool: 'default' });
  assert.deepEqual([changed, movedCount], [['acme'], 1]);
  const [acme, bolt] = await keys.list();
  assert.deepEqual(
    [acme.value, acme.pool, bolt.value, bolt.pool],
    [undefined, undefined, 'blue', 'eu'],
  );
  assert.equal(new TestGuard({ key: 'acme', value: 'red' }).value, 'red');
});

test('keys are added, listed, replaced and removed', options, async () => {
  const keys = new Keys('a/table', connection);
  assert.deepEqual(await keys.list(), []);
  assert.deepEqual((await keys.add('acme', { weight: 3 })).added, ['acme']);
  const many = Array.from({ length: 1_200 }, (_, i) => `& ${i}`);
  assert.equal((await keys.add(new Set(many))).addedCount, 1_200);
  const all = await keys.list();
  assert.deepEqual([all.length, all.at(-1).key, all.at(-1).weight], [1_201, 'acme', 3]);
  await assert.rejects(keys.replace(['acme']), { code: 'TOO_MANY_KEYS_REMOVED' });
  assert.equal((await keys.replace('acme', { force: true })).removedCount, 1_200);
  for (const names of [undefined, [7], [''], ['a\nb'], ['\ud800']]) {
    await assert.rejects(keys.add(names), { code: 'INVALID_SETTING' });
  }
  await assert.rejects(keys.add('acme', { restore: 'false' }), { code: 'INVALID_SETTING' });
  assert.deepEqual((await keys.remove(['acme', 'other'])).removed, ['acme']);
});

test('a member works on keys beside a topic, each with its offset', options, async (t) => {
  const m = member(t, 'both', { topic: 'tenants' });
  const names = [...NAMES, ...'abcdefgh'];
  await m.addKeys(names);
  await until(() => m.guards.length === names.length + 6);
  assert.equal(m.guards.filter((guard) => guard.key === undefined).length, 6);
  const guards = names.map((name) => m.guards.find(({ key }) => key === name));
  assert.ok(names.every((name) => m.owns(name)));
  await Promise.all(guards.map((guard, i) => guard.commit(i)));
  for (const [i, guard] of guards.entries()) assert.equal(await guard.committed(), i);
  assert.deepEqual(await Promise.all(guards.map((guard) => guard.committed())), [...names.keys()]);
  assert.equal(m.owns('tenants:2'), false);
});

test('a name inherits nothing from the former name of its number', options, async (t) => {
  const logger = recorder();
  const started = [];
  const m = member(t, 'reuse', { logger }, (guard) => started.push(guard));
  await until(() => logger.count(/no keys/));
  await m.addKeys('old');
  const old = await until(() => started[0]);
  await old.commit(7);
  await m.removeKeys('old');
  await until(async () => !(await server.call('GET', '/v1/groups/reuse')).keys);
  assert.equal(m.owns('old'), false);
  await assert.rejects(old.commit(8), Lost);
  await m.addKeys('new');
  const next = await until(() => started[1]);
  assert.deepEqual([next.key, next.partition], ['new', old.partition]);
  assert.equal(await next.committed(), undefined);
  await next.commit(9);
  await assert.rejects(old.commit(8), Lost);
  assert.notEqual(await old.committed().catch(() => undefined), 9);
  assert.deepEqual([logger.count(/: old: released/), logger.count(/@keys/)], [1, 0]);
});

test('a key that has to be given back is not owned, but stays valid', options, async (t) => {
  const done = new AbortController();
  const m = member(t, 'slow', {}, () => sleep(Infinity, done.signal));
  await m.addKeys('acme');
  await until(() => m.owns('acme'));
  const [guard] = m.guards;
  await m.removeKeys('acme');
  await until(() => guard.signal.aborted);
  assert.deepEqual([m.owns('acme'), guard.check()], [false, guard.token]);
  done.abort();
});

test('a router waits for an owner, and retries only what may succeed', options, async (t) => {
  const r = router(t, 'routed');
  await assert.rejects(r.address('acme'), { code: 'UNKNOWN_KEY' });
  await new Keys('routed', connection).add(NAMES);
  await assert.rejects(r.address('acme'), { code: 'UNKNOWN_KEY' });
  await assert.rejects(r.address('..', { timeout: 50 }), { code: 'NO_OWNER' });
  const found = Promise.all(NAMES.map((name) => r.address(name)));
  const first = member(t, 'routed', { address: 'first:1' });
  assert.deepEqual(new Set(await found), new Set(['first:1']));

  const closed = `http://127.0.0.1:${await reservePort()}`;
  const attempts = [() => Promise.reject(new NotOwner()), () => fetch(closed), () => 'done'];
  assert.equal(await r.call('..', () => attempts.shift()()), 'done');
  await assert.rejects(r.call('..', JSON.parse), SyntaxError);
  const refuse = () => Promise.reject(new NotOwner());
  await assert.rejects(r.call('..', refuse, { timeout: 100 }), { code: 'NO_OWNER' });

  await first.leave();
  const second = member(t, 'routed');
  await assert.rejects(r.call('..', refuse), { code: 'NO_ADDRESS', message: /address option/ });
  await second.removeKeys('..');
  await until(() => r.address('..').catch((error) => error.code === 'UNKNOWN_KEY'));
  await second.leave();
  const waiting = r.call('a/b', refuse);
  r.close();
  await assert.rejects(waiting, { code: 'ROUTER_CLOSED' });
});

test('a router hashes as the server does', options, async (t) => {
  const members = [...'abc'].map((address) =>
    member(t, 'hashed', { keys: false, topic: 'tenants', address }),
  );
  await until(() => members.every((m) => m.guards.length === 2));
  for (const hash of ['murmur2', 'crc32']) {
    const r = router(t, 'hashed', { topic: 'tenants', hash });
    for (const key of [...NAMES, '', 'é', 'abcdefg', 'ÿÿÿÿ']) {
      const query = new URLSearchParams({ topic: 'tenants', key, hash });
      const { routes } = await server.call('GET', `/v1/groups/hashed/routes?${query}`);
      assert.equal(await r.address(key), routes[0].address, `${hash} ${key}`);
    }
  }
  const unknown = router(t, 'hashed', { topic: 'missing' });
  await assert.rejects(unknown.address('a'), { code: 'UNKNOWN_TOPIC' });
});

test('a router keeps the process alive only while a call waits', options, async (t) => {
  await new Keys('exits', connection).add('acme');
  const code = `const router = new (require('baton-client').Router)('exits');
    router.address('other').catch((error) => console.log(error.code));`;
  const child = node(t, '-e', code);
  assert.equal(String(await once(child.stdout, 'data')), 'UNKNOWN_KEY\n');
  assert.deepEqual(await child.closed, [0, null]);
});

test('a singleton job runs in one member, and refuses a group with keys', options, async () => {
  const running = [];
  const stops = [new AbortController(), new AbortController()];
  const more = { ...connection, logger: recorder() };
  const jobs = stops.map(({ signal }, i) =>
    singleton((job) => running.push([i, job.key]), 'nightly', { ...more, signal }),
  );
  const members = async () => (await server.call('GET', '/v1/groups/nightly'))?.members.length;
  await until(async () => running.length > 0 && (await members()) === 2);
  const [[first, key], ...others] = running;
  assert.deepEqual([key, others], ['nightly', []]);
  stops[first].abort();
  await until(() => running.length === 2);
  stops[1 - first].abort();
  await Promise.all(jobs);
  await new Keys('taken', connection).add('acme');
  await assert.rejects(singleton(idle, 'taken', more), { code: 'INVALID_FIELD' });
});

test('published state is replaced until a release begins', options, async (t) => {
  new TestGuard().publish('accepted');
  const m = member(t, 'published', {}, (guard) => guard.publish('first'));
  const served = (key = 'acme') => m.serve(key, (state) => state);
  await m.addKeys('acme');
  await until(() => m.owns('acme'));
  await assert.rejects(served('unknown'), NotOwner);
  const { signal } = await m.serve('acme', async (state, guard) => {
    guard.publish('second');
    assert.deepEqual([state, await served()], ['first', 'second']);
    await m.removeKeys('acme');
    await until(() => !m.owns('acme'));
    guard.publish('late');
    await assert.rejects(served(), NotOwner);
    await guard.commit(7);
    assert.deepEqual([guard.active, m.guards], [true, []]);
    return guard;
  });
  assert.ok(signal.aborted);
});

test('the example serves every call while its server is replaced', options, async (t) => {
  await new Keys('counters', connection).add(NAMES);
  const first = node(t, 'examples/counters.mjs', 'serve', '0');
  const caller = node(t, 'examples/counters.mjs', 'call', ...NAMES);
  const answers = [];
  createInterface(caller.stdout).on('line', (line) => answers.push(JSON.parse(line)));
  await until(() => answers.some(({ count }) => count === 2));
  const second = node(t, 'examples/counters.mjs', 'serve', '0');
  first.kill();
  assert.deepEqual(await first.closed, [0, null]);
  const seen = answers.length;
  await until(() => answers.length > seen + 2 * NAMES.length);
  for (const child of [caller, second]) {
    child.kill();
    assert.deepEqual(await child.closed, [0, null]);
  }
  for (const name of NAMES) {
    const tokens = answers.filter(({ key }) => key === name).map(({ token }) => token);
    assert.ok(tokens.at(-1) > tokens[0] && tokens.every((n, i) => n >= (tokens[i - 1] ?? 0)));
  }
});
