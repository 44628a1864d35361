// The packed package in a project of its own, with the examples of its README.
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { after, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { buildSync } from 'esbuild';
import kafkajs from 'kafkajs';
import pg from 'pg';
import { Keys } from '../dist/index.js';
import { TABLE } from '../dist/postgres.js';
import { freePort, lacks, missing, Server, until } from './server.js';

const source = fileURLToPath(new URL('..', import.meta.url));
const modules = join(source, 'node_modules');
const root = fs.mkdtempSync(join(tmpdir(), 'baton-package-'));
const project = join(root, 'project');
const readme = fs.readFileSync(join(source, 'README.md'), 'utf8');
const examples = Object.fromEntries(
  [...readme.matchAll(/```js\n\/\/ (\S+)\n(.*?)```/gs)].map(([, name, code]) => [name, code]),
);
const NATIVE = process.env.BATON_SOAK ? ['node-rdkafka', '@confluentinc/kafka-javascript'] : [];
let server;

function execute(cwd, command, ...args) {
  const env = { ...process.env, BATON_SERVERS: server?.address };
  const { status, stdout, stderr } = spawnSync(command, args, { cwd, env, encoding: 'utf8' });
  assert.equal(status, 0, stdout + stderr);
  return stdout;
}

const node = (...args) => execute(project, process.execPath, ...args);

const addKeys = (group, names) => new Keys(group, { servers: server.address }).add(names);

function write(files) {
  for (const [name, text] of Object.entries(files)) fs.writeFileSync(join(project, name), text);
}

/** Runs a program until `isDone(stdout)` is true, then stops it with SIGTERM. */
async function runUntil(t, file, variables, isDone) {
  const env = { ...process.env, BATON_SERVERS: server.address, ...variables };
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
  // A copy without dist/, so that `npm pack` has to build.
  const copy = join(root, 'copy');
  const filter = (path) => !/^(dist|node_modules)$|\.tgz$/.test(basename(path));
  fs.cpSync(source, copy, { recursive: true, filter });
  fs.symlinkSync(modules, join(copy, 'node_modules'));
  execute(copy, 'npm', 'pack', '--pack-destination', root);
  fs.mkdirSync(project);
  write({ 'package.json': '{}', ...examples });
  const tarball = fs.readdirSync(root).find((name) => name.endsWith('.tgz'));
  execute(project, 'npm', 'install', '--offline', '--no-audit', '--no-fund', join(root, tarball));
  for (const name of ['pg', 'kafkajs', 'drizzle-orm', '@types/node', '@types/pg', ...NATIVE]) {
    const link = join(project, 'node_modules', name);
    fs.mkdirSync(dirname(link), { recursive: true });
    fs.symlinkSync(join(modules, name), link);
  }
  if (!missing) server = await Server.start();
});
after(async () => {
  await server?.stop();
  fs.rmSync(root, { recursive: true });
});

const TYPED = `
import { Kafka } from 'kafkajs';
import { Client, Pool } from 'pg';
import { BatonError, Member, run, sleep, type Guard, type Logger, type Options } from 'baton-client';
import { consume } from 'baton-client/kafka';
import { fence, fenced, register } from 'baton-client/postgres';
import { TestGuard } from 'baton-client/testing';

const logger: Logger = console;
const options: Options = { group: 'g', topic: 't', logger, instanceId: process.env['POD'] };
async function bill(tenant: Guard): Promise<void> {
  const pool = new Pool();
  await register(pool, tenant, { timeout: 1 });
  await fence(new Client(), tenant);
  const { rows } = await fenced(pool, tenant, (db) => db.query<{ n: number }>('select 1 as n'));
  await sleep(rows[0].n, tenant.signal);
  // @ts-expect-error The rows have their type.
  rows[0].other;
}
export const connected: boolean = new Member(bill, options).connected;
bill(new TestGuard()).catch((error: unknown) => error instanceof BatonError && error.code.length);
// @ts-expect-error The options have their type.
run(bill, { group: 'g', topic: 't', maxFailures: 'many' });
const load = async (tenant: import('baton-client').Upcoming) => ({ name: String(tenant) });
run((_, state) => state.name.length, { group: 'g', keys: true, prepare: load, discard: (state) => state.name });
// @ts-expect-error: the handler expects another state
run((_, state: number) => state, { group: 'g', keys: true, prepare: load });
consume(new Kafka({ brokers: [] }).consumer({ groupId: 'g' }), (record) => record.value?.length, options);
`;
const tsc = (...args) =>
  node(join(modules, 'typescript/bin/tsc'), '--strict', '--noEmit', '--target', 'es2022', ...args);

test('strict TypeScript compiles as ESM and as CommonJS', () => {
  write({ 'typed.mts': TYPED, 'typed.cts': TYPED, 'typed.ts': TYPED });
  tsc('--module', 'nodenext', 'typed.mts', 'typed.cts');
  tsc('--module', 'commonjs', 'typed.ts');
});

test('the types fit Drizzle and the native Kafka clients', () => {
  const clients = NATIVE.map(
    (name, i) => `import { KafkaConsumer as C${i} } from '${name}';
    consume(new C${i}({}, {}), (record) => record.value?.length, { group: 'g', topic: 't' });`,
  );
  const consume = "import { consume } from 'baton-client/kafka';";
  write({ 'others.mts': [examples['drizzle.mjs'], consume, ...clients].join('\n') });
  // Drizzle's declarations name drivers that are not installed.
  tsc('--module', 'nodenext', '--skipLibCheck', 'others.mts');
});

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
  const env = { PORT: await freePort(), BATON_SERVERS: await server.proxy(t, gate) };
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
