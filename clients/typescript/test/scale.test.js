// The cost of many partitions in one process.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Member, sleep } from '../dist/index.js';
import { missing, recorder, Server, until } from './server.js';

const skip = missing || (!process.env.BATON_SOAK && 'a part of `npm run soak`');
let server;

before(async () => {
  if (!skip) server = await Server.start();
});
after(() => server?.stop());

async function settings(name, partitions) {
  await server.declare(name, partitions);
  // A debug build of the server needs time for so many partitions.
  await server.call('PATCH', `/v1/groups/${name}/config`, {
    'consumer.session.timeout.ms': 120_000,
  });
  return { group: name, topic: name, servers: server.address, logger: recorder() };
}

/** CPU time of both members: one takes all, hands half over, and both leave. */
async function cost(partitions) {
  const options = await settings(`scale-${partitions}`, partitions);
  let started = 0;
  const handler = async (guard) => {
    started += 1;
    await sleep(Infinity, guard.signal);
    // The handlers return one by one, as real ones do.
    await sleep(guard.partition / 5, new AbortController().signal);
  };
  const before = process.cpuUsage();
  const first = new Member(handler, options);
  await until(() => started === partitions, 180);
  const second = new Member(handler, options);
  await until(() => started === 1.5 * partitions, 180);
  assert.deepEqual(await Promise.all([first.leave(), second.leave()]), [true, true]);
  const { user, system } = process.cpuUsage(before);
  assert.equal(options.logger.count(/lost|handler failed/), 0, options.logger.lines.join('\n'));
  return { seconds: (user + system) / 1e6, lines: options.logger.lines.length };
}

test('CPU time grows in proportion to the partitions', { skip }, async (t) => {
  const costs = [];
  for (const partitions of [1_250, 2_500, 5_000, 10_000]) {
    const { seconds, lines } = await cost(partitions);
    t.diagnostic(
      `${partitions} partitions: ${seconds.toFixed(2)} s of CPU time, ${lines} log lines`,
    );
    costs.push(seconds);
  }
  // Linear is 4, quadratic 16.
  assert.ok(costs[3] < 8 * costs[1]);
});

test('10,000 handlers that fail at once cost no lease', { skip }, async () => {
  const options = { ...(await settings('outage', 10_000)), maxFailures: 1 };
  const [firstTokens, regranted] = [new Map(), new Set()];
  const member = new Member(({ partition, token }) => {
    if (!firstTokens.has(partition)) firstTokens.set(partition, token);
    if (firstTokens.get(partition) === token) throw new Error('the database is down '.repeat(10));
    regranted.add(partition);
  }, options);
  await until(() => regranted.size === 10_000, 180);
  assert.equal(options.logger.count(/: lost/), 0);
  await member.leave();
});
