// The packed package in a project of its own, with the examples of its README.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { basename, join } from 'node:path';
import { after, before, test } from 'node:test';
import { buildSync } from 'esbuild';
import kafkajs from 'kafkajs';
import pg from 'pg';
import { Keys } from '../dist/index.js';
import { TABLE } from '../dist/postgres.js';
import { install, modules, node, project, root, source, write } from './project.js';
import { lacks, missing, reservePort, Server, until } from './server.js';

let server;

const addKeys = (group, names) => new Keys(group, { servers: server.address }).add(names);

/** Runs a program until `isDone(stdout)` is true, then stops it with SIGTERM. */
async function runUntil(t, file, variables, isDone) {
  const env = { ...process.env, ...variables };
  const child = spawn(process.execPath, [file], { cwd: project, env });
  t.after(() => child.kill('SIGKILL'));
  const output = { stdout: '', stderr: '' };
  for (const name of Object.keys(output)) child[name].on('data', (data) => (output[name] += data));
  const closed = once(child, 'close');
  await until(() => child.exitCode !== null || isDone(output.stdout));
  assert.ok(child.kill('SIGTERM'), output.stderr);
  assert.deepEqual(await closed, [0, null], output.stderr);
  return output;
}

before(async () => {
  install(source, '--ignore-scripts');
  if (missing) return;
  server = await Server.start();
  process.env.BATON_SERVERS = server.address;
});
after(() => server?.stop());

test('both builds recognize each other', () => {
  write({
    'both.mjs': `
      import assert from 'node:assert/strict';
      import { createRequire } from 'node:module';
      import { BatonError, Guard, Lost } from 'baton-client';
      const require = createRequire(import.meta.url);
      const other = require('baton-client');
      assert.notEqual(other.Lost, Lost);
      const guard = new (require('baton-client/testing').TestGuard)();
      guard.takeAway();
      assert.ok(guard instanceof Guard);
      for (const kind of [Lost, BatonError, Error]) assert.ok(guard.signal.reason instanceof kind);
      assert.ok(new Lost() instanceof other.Lost);
      class Mine extends Lost {}
      assert.ok(new Mine() instanceof Lost && !(new Lost() instanceof Mine));
      assert.ok(!(new other.BatonError('X') instanceof Lost || new Error() instanceof BatonError));`,
  });
  node('both.mjs');
});

test('Jest with its defaults runs a member', { skip: missing }, () => {
  write({
    'worker.test.js': `
      const { Lost, Member } = require('baton-client');
      const { TestGuard } = require('baton-client/testing');
      test('a guard', () => {
        const guard = new TestGuard();
        guard.takeAway();
        expect(() => guard.check()).toThrow(Lost);
      });
      test('a member', async () => {
        let member;
        const guard = await new Promise((resolve) => {
          member = new Member(resolve, { group: 'jest', topic: 'tenants' });
        });
        expect(guard.check()).toBe(guard.token);
        expect(await member.leave()).toBe(true);
      }, 60000);`,
  });
  node(join(modules, 'jest/bin/jest.js'));
});

test('the first example runs as a bundle, and logs to stderr', { skip: missing }, async (t) => {
  const [entry, outfile] = [join(project, 'worker.mjs'), join(root, 'bundle.mjs')];
  buildSync({ entryPoints: [entry], outfile, bundle: true, platform: 'node', format: 'esm' });
  await addKeys('billing', ['acme', 'bolt', 'cato']);
  const output = await runUntil(t, outfile, {}, (stdout) => stdout.includes('cato'));
  assert.match(output.stdout, /^(working on .*\n)+$/);
  assert.match(output.stderr, /acme, bolt, cato: granted\n.*: released\n/s);
});

test('the example of a health probe', { skip: missing }, async (t) => {
  let status = 502;
  const gate = (_, forward) => (status === 502 ? { status } : forward());
  const env = { PORT: await reservePort(), BATON_SERVERS: await server.proxy(t, gate) };
  await runUntil(t, 'probe.mjs', env, async () => {
    const found = await fetch(`http://127.0.0.1:${env.PORT}`).catch(() => undefined);
    if (found && status === 502) assert.equal((status = found.status), 503);
    return found?.status === 200;
  });
});

for (const file of ['invoices.mjs', 'drizzle.mjs']) {
  test(`the example ${file}`, { skip: missing || lacks('BATON_POSTGRES') }, async (t) => {
    const schema = `example_${process.pid}`;
    const env = { DATABASE_URL: process.env.BATON_POSTGRES, PGOPTIONS: `-c search_path=${schema}` };
    const db = new pg.Pool({ connectionString: env.DATABASE_URL, options: env.PGOPTIONS });
    await db.query(`create schema ${schema}; ${TABLE};
      create table account as select name, 0 as invoices from unnest('{acme,a/b,100%}'::text[]) name`);
    await addKeys(basename(file, '.mjs'), ['acme', 'a/b', '100%']);
    t.after(() => db.query(`drop schema ${schema} cascade`).finally(() => db.end()));
    const unbilled = async () =>
      (await db.query('select from account where invoices = 0')).rowCount;
    await runUntil(t, file, env, async () => (await unbilled()) === 0);
  });
}

test('the example with prepare', { skip: missing || lacks('BATON_POSTGRES') }, async (t) => {
  const schema = `warm_${process.pid}`;
  const env = { DATABASE_URL: process.env.BATON_POSTGRES, PGOPTIONS: `-c search_path=${schema}` };
  const db = new pg.Pool({ connectionString: env.DATABASE_URL, options: env.PGOPTIONS });
  await db.query(`create schema ${schema}; ${TABLE}`);
  t.after(() => db.query(`drop schema ${schema} cascade`).finally(() => db.end()));
  await addKeys('ledger', 'acme');
  const works = (stdout) => stdout.includes('working on acme');
  await runUntil(t, 'warm.mjs', env, works);
  const { stdout } = await runUntil(t, 'warm.mjs', env, works);
  assert.doesNotMatch(stdout, /with 1 entries/);
});

test('the example with kafkajs', { skip: missing || lacks('BATON_KAFKA') }, async (t) => {
  const env = { KAFKA: process.env.BATON_KAFKA, TOPIC: `example-${Date.now()}` };
  const kafka = new kafkajs.Kafka({ brokers: [env.KAFKA], logLevel: kafkajs.logLevel.NOTHING });
  const createPartitioner = kafkajs.Partitioners.DefaultPartitioner;
  const [admin, producer] = [kafka.admin(), kafka.producer({ createPartitioner })];
  t.after(() => Promise.all([admin.disconnect(), producer.disconnect()]));
  await Promise.all([admin.connect(), producer.connect(), server.declare(env.TOPIC, 1)]);
  await admin.createTopics({
    topics: [{ topic: env.TOPIC, numPartitions: 1 }],
    waitForLeaders: false,
  });
  const send = (value) => producer.send({ topic: env.TOPIC, messages: [{ value }] });
  await until(() => send('old').catch(() => false));
  const offsets = async () => (await server.call('GET', '/v1/groups/records/offsets'))?.offsets;
  await runUntil(t, 'records.mjs', env, async () => (await offsets())?.length === 1);
  await send('between');
  const { stdout } = await runUntil(t, 'records.mjs', env, (text) => text.includes('received'));
  assert.deepEqual(stdout.match(/received .*/g), ['received between']);
});
