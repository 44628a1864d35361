// What the library must not trust in Node.js and in the machine.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import fs from 'node:fs';
import { createServer } from 'node:http';
import { syncBuiltinESMExports } from 'node:module';
import { test } from 'node:test';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { Client } from '../dist/http.js';
import { sleep } from '../dist/index.js';
import { TestGuard } from '../dist/testing.js';

let copies = 0;

/** How far a new clock advances in 2 s of `hrtime`, if `/proc/uptime` has these two texts. */
async function advance(t, texts) {
  const { openSync, readSync } = fs;
  const FILE = 1e6;
  let step = 0;
  t.mock.method(fs, 'openSync', (name, ...rest) => {
    if (name !== '/proc/uptime') return openSync(name, ...rest);
    return texts ? FILE : assert.fail('ENOENT');
  });
  t.mock.method(fs, 'readSync', (file, buffer, ...rest) =>
    file === FILE
      ? buffer.write(texts[step] ?? assert.fail('EIO'))
      : readSync(file, buffer, ...rest),
  );
  t.mock.method(process.hrtime, 'bigint', () => BigInt(500 + 2 * step) * 1_000_000_000n);
  syncBuiltinESMExports();
  try {
    const { now } = await import(`../dist/clock.js?${++copies}`);
    const before = now();
    step = 1;
    return now() - before;
  } finally {
    t.mock.reset();
    syncBuiltinESMExports();
  }
}

const notLinux = process.platform !== 'linux';
test(
  'the clock counts a suspension, and survives any /proc/uptime',
  { skip: notLinux },
  async (t) => {
    assert.equal(await advance(t, ['100.00 1', '160.00 1']), 60_000);
    for (const second of ['100.00 1', '40.00 1', '0.00 0', '-3 0', '', '1e300', undefined]) {
      assert.equal(await advance(t, ['100.00 1', second]), 2_000, second);
    }
    assert.equal(await advance(t, undefined), 2_000);
  },
);

test('a request times out even after a garbage collection', async (t) => {
  setFlagsFromString('--expose-gc');
  const silent = createServer(() => runInNewContext('gc')()).listen(0, '127.0.0.1');
  t.after(() => silent.close());
  await once(silent, 'listening');
  const client = new Client({ servers: [`127.0.0.1:${silent.address().port}`] });
  const { failure } = await client.request('GET', '/', undefined, 500);
  assert.match(failure.message, /no answer from 127.0.0.1:\d+: .*timed out/);
});

test('sleep lasts longer than one timer can', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  let result;
  const slept = sleep(2 ** 31 + 999, new TestGuard().signal).then((value) => (result = value));
  t.mock.timers.tick(2 ** 31 - 1);
  t.mock.timers.tick(999);
  await Promise.resolve();
  assert.equal(result, undefined);
  t.mock.timers.tick(1);
  assert.equal(await slept, true);
});
