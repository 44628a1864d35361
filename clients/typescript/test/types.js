// The tests that run the compiler: `npm run test:types`. They must not run beside the other tests,
// which depend on real time.
import * as fs from 'node:fs';
import { basename, join } from 'node:path';
import { before, test } from 'node:test';
import { examples, install, modules, NATIVE, node, root, source, write } from './project.js';

before(() => {
  // A copy without dist/, so that `npm pack` has to build.
  const copy = join(root, 'copy');
  const filter = (path) => !/^(dist|node_modules)$|\.tgz$/.test(basename(path));
  fs.cpSync(source, copy, { recursive: true, filter });
  fs.symlinkSync(modules, join(copy, 'node_modules'));
  install(copy);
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
export const served: Promise<number> = new Member(bill, options).serve('k', async (state: string, guard) => state.length + guard.token);
bill(new TestGuard()).catch((error: unknown) => error instanceof BatonError && error.code.length);
// @ts-expect-error The options have their type.
run(bill, { group: 'g', topic: 't', maxFailures: 'many' });
const load = async (tenant: import('baton-client').Upcoming) => ({ name: String(tenant) });
run((_, state) => state.name.length, { group: 'g', keys: true, prepare: load, discard: (state) => state.name });
// @ts-expect-error: the handler expects another state
run((_, state: number) => state, { group: 'g', keys: true, prepare: load });
consume(new Kafka({ brokers: [] }).consumer({ groupId: 'g' }), (record) => record.value?.length, options);
`;
const OPTIONS = ['--strict', '--noEmit', '--target', 'es2025', '--types', 'node'];
const tsc = (...args) => node(join(modules, 'typescript-7/bin/tsc'), ...OPTIONS, ...args);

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
