// Requests and their tickets, with a fake node.
import assert from 'node:assert/strict';
import { test } from 'node:test';

globalThis.sessionStorage = { getItem: () => null, setItem() {}, removeItem() {} };
globalThis.document = { baseURI: 'http://node/' };
globalThis.location = { origin: 'http://node' };
const { call, curl, loginNeeded, setToken } = await import('../build/api.js');

const TICKET = [200, { ticket: 'abc' }];
const DONE = [200, {}];

/** Gives the responses in turn. Returns the paths and tickets of the requests. */
function node(t, ...responses) {
  const requests = [];
  t.mock.method(globalThis, 'fetch', async (url, { headers }) => {
    requests.push([url.pathname, headers.get('x-baton-ticket')]);
    const [status, body] = responses.shift();
    return Response.json(body, { status });
  });
  return requests;
}

for (const [method, path, tickets] of [
  ['PATCH', 'v1/groups/a%2Fb/keys', '/v1/groups/a%2Fb/tickets'],
  ['DELETE', 'v1/groups/config?keys=true', '/v1/groups/config/tickets'],
  ['DELETE', 'v1/groups/g/members/config', '/v1/groups/g/tickets'],
  ['PATCH', 'v1/groups/g/config', '/v1/tickets'],
]) {
  test(`${method} ${path} carries a ticket`, async (t) => {
    const requests = node(t, TICKET, DONE);
    await call(method, path);
    assert.deepEqual([requests[0], requests[1][1]], [[tickets, null], 'abc']);
  });
}

test('a late refusal of an earlier token does not end the new login', async (t) => {
  node(t, [401, {}], [401, {}]);
  t.after(() => setToken(null));
  const earlier = call('GET', 'v1/whoami');
  setToken('new');
  await assert.rejects(earlier);
  assert.equal(loginNeeded.value, null);
  await assert.rejects(call('GET', 'v1/whoami'));
  assert.match(loginNeeded.value, /does not accept/);
});

test('reads and plans need no ticket', async (t) => {
  const requests = node(t, DONE, DONE);
  await call('GET', 'v1/groups/g/keys');
  await call('POST', 'v1/groups/g/plan', {});
  assert.deepEqual(requests.flat(), ['/v1/groups/g/keys', null, '/v1/groups/g/plan', null]);
});

test('a change goes without a ticket if the cluster issues none', async (t) => {
  const requests = node(t, [200, { ticket: null }], DONE);
  await call('POST', 'v1/groups/g/pause');
  assert.deepEqual(requests[1], ['/v1/groups/g/pause', null]);
});

for (const [status, problem, waits] of [
  [504, {}, true],
  [503, { retriable: true }, true],
  [428, { retriable: true }, false],
  [409, { retriable: false }, false],
]) {
  test(`after ${status}, a change ${waits ? 'waits for its ticket to expire' : 'fails at once'}`, async (t) => {
    node(t, TICKET, [status, problem]);
    const timer = t.mock.method(globalThis, 'setTimeout', (done) => done());
    await assert.rejects(call('POST', 'v1/groups/g/pause'), { status });
    assert.equal(timer.mock.callCount(), Number(waits));
  });
}

test('a name that a browser would resolve is not requested', async (t) => {
  const requests = node(t);
  await assert.rejects(call('GET', 'v1/groups/../history'), /use the “baton” command/);
  assert.deepEqual(requests, []);
  assert.equal(curl('v1/groups/..'), 'curl --path-as-is http://node/v1/groups/..');
});

test('an error keeps the spelling of a name at its start', async (t) => {
  node(t, [403, { detail: 'shop-w may not' }], [404, { detail: 'the group is gone (os error 2)' }]);
  await assert.rejects(call('GET', 'v1/cluster'), { message: 'shop-w may not.' });
  await assert.rejects(call('GET', 'v1/cluster'), { message: 'The group is gone.' });
});
