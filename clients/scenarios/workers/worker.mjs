// The Node.js worker of the scenarios. ../README.md describes what it does.
import { execFileSync } from 'node:child_process';
import { appendFileSync, existsSync, open, openSync } from 'node:fs';
import { readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { promisify } from 'node:util';
import { BatonError, Keys, Lost, Member, NotOwner, partitionOf, Router } from 'baton-client';
import { run, sleep } from 'baton-client';
import { consume } from 'baton-client/kafka';
import { fence, fenced, register } from 'baton-client/postgres';

const { env } = process;
const MONTH_MS = 30 * 86_400_000;
const POLL_MS = 50;
const number = (name) => (env[name] ? Number(env[name]) : undefined);
const print = (...fields) => console.log(fields.join(' '));
const codeOf = (error) => (error instanceof BatonError ? error.code : 'other');
const options = {
  group: env.GROUP,
  topic: env.TOPIC || undefined,
  keys: !env.TOPIC,
  instanceId: env.INSTANCE_ID,
  progressTimeout: number('PROGRESS_TIMEOUT_MS'),
  rack: env.RACK,
  assignor: env.ASSIGNOR,
  address: env.ADDRESS,
  pools: env.POOLS?.split(' '),
  maxPartitions: number('MAX_PARTITIONS'),
  prepareConcurrency: number('PREPARE_CONCURRENCY'),
  rebalanceTimeout: number('REBALANCE_TIMEOUT_MS'),
  shutdownTimeout: number('SHUTDOWN_TIMEOUT_MS'),
  finishTimeout: number('FINISH_TIMEOUT_MS'),
  maxBackoff: number('MAX_BACKOFF_MS'),
};

async function untilFile(name) {
  while (!existsSync(name)) await pause(POLL_MS);
}

function failInOutage() {
  if (existsSync('outage')) throw new Error('the database is down');
  if (existsSync('fenced')) throw new Lost('the fence refuses the token');
}

async function loop(guard, interval = number('INTERVAL_MS') ?? 100, beforeUse = undefined) {
  while (await sleep(interval, guard.signal)) {
    failInOutage();
    beforeUse?.();
    print('use', guard.partition, guard.token);
  }
  print('end', guard.partition);
}

async function repeat(guard, step) {
  while (await sleep(100, guard.signal)) await step();
  print('end', guard.partition);
}

function compute(ms) {
  const end = performance.now() + ms;
  while (performance.now() < end);
}

const journalSize = () => (env.JOURNAL && existsSync(env.JOURNAL) ? statSync(env.JOURNAL).size : 0);

async function prepare({ partition, standby, source, key, value }) {
  const size = journalSize();
  print('prepare', partition, standby ? 'standby' : 'move', source ?? 'none', key ?? 'none');
  if (value) print('next', key, value);
  if (existsSync('broken')) throw new Error('the snapshot is missing');
  // The process may exit meanwhile.
  while (existsSync('hold')) await pause(POLL_MS, undefined, { ref: false });
  print('prepared', partition, size);
  return { partition, size };
}

function discard({ partition, size }) {
  print('discard', partition, size);
}

function warm(guard, { size }) {
  print('state', guard.partition, size, journalSize());
  if (guard.value) print('value', guard.key, guard.value);
  return loop(guard, undefined, () => env.JOURNAL && appendFileSync(env.JOURNAL, '.'));
}

/** Keeps a queue in front of libuv's thread pool that takes many seconds to drain. */
async function hog(guard) {
  // Opening a named pipe blocks a thread of the pool until the pipe has a writer.
  execFileSync('mkfifo', ['pipe']);
  for (let i = 0; i < 200; i++) open('pipe', 'r', () => {});
  print('hogging', guard.partition);
  await untilFile('finish');
  openSync('pipe', 'r+');
  await loop(guard);
}

async function offsets(guard) {
  const committed = await guard.committed();
  print('committed', guard.partition, committed ?? 'none');
  await guard.commit((committed ?? 0) + 1);
  await guard.commit(-5).catch((error) => print('error', guard.partition, codeOf(error)));
  await loop(guard, MONTH_MS);
}

async function cursor(guard) {
  const show = async () => {
    const last = await guard.committedWithMetadata();
    print('cursor', guard.partition, ...(last ? [last.offset, last.metadata] : ['none']));
  };
  await show();
  await guard.commit(1);
  await show();
  await guard.commit(2, { metadata: 'page-é' });
  await show();
}

function fenceActions(pool, guard) {
  const settings = { idleTimeout: number('IDLE_TIMEOUT_MS') };
  const write = (db) => db.query('insert into ledger values ($1)', [guard.token]);
  const block = (rest) => () =>
    fenced(pool, guard, (db) => write(db).then(() => rest(db)), settings);
  const own = (end) => async () => {
    const db = await pool.connect();
    try {
      await db.query('begin');
      await fence(db, guard, settings);
      await write(db);
      await db.query(end);
      db.release();
    } catch (error) {
      db.release(true);
      throw error;
    }
  };
  return {
    write: block(() => undefined),
    raise: block(() => Promise.reject(new Error('an error of the program'))),
    'caught-error': block((db) => db.query('select 1/0').catch(() => undefined)),
    rollback: block((db) => db.query('rollback')),
    pause: block(async (db) => {
      print('inside', guard.partition);
      await untilFile('finish');
      await write(db);
    }),
    'large-result': block((db) => {
      const query = "select pg_sleep(0.01), repeat('x', 1000000) from generate_series(1, 300)";
      const result = db.query(query);
      print('inside', guard.partition);
      return result;
    }),
    'own-commit': own('commit'),
    'own-rollback': own('rollback'),
  };
}

async function fencing(guard) {
  const { default: pg } = await import('pg');
  const pool = new pg.Pool({ connectionString: env.DATABASE_URL });
  const report = (error) => print('error', guard.partition, codeOf(error));
  try {
    await register(pool, guard, { timeout: number('REGISTER_TIMEOUT_MS') }).catch((error) => {
      report(error);
      throw error;
    });
    print('registered', guard.partition);
    await pool.query('select count(*) from ledger');
    const actions = fenceActions(pool, guard);
    while (await sleep(POLL_MS, guard.signal)) {
      if (!existsSync('action')) continue;
      const action = readFileSync('action', 'utf8').trim();
      rmSync('action');
      await actions[action]().then(() => print('done', guard.partition, action), report);
    }
  } finally {
    await pool.end();
  }
}

async function readWithKafkaJs() {
  const { Kafka, logLevel } = await import('kafkajs');
  // Its log goes to standard output.
  const kafka = new Kafka({ brokers: [env.KAFKA], logLevel: logLevel.NOTHING });
  const [consumer, admin] = [
    kafka.consumer({ groupId: `${env.GROUP}-${process.pid}` }),
    kafka.admin(),
  ];
  const fromBeginning = env.OFFSET_RESET === 'earliest';
  await Promise.all([consumer.connect(), admin.connect()]);
  await consumer.subscribe({ topic: env.TOPIC, fromBeginning });
  // As the library's README says for a consumer that starts at the end.
  const atTheEnd = async ({ topic, partition }) =>
    Number((await admin.fetchTopicOffsets(topic)).find((p) => p.partition === partition).high);
  await consume(consumer, printRecord, {
    ...options,
    startOffset: fromBeginning ? undefined : atTheEnd,
  });
  await Promise.all([consumer.disconnect(), admin.disconnect()]);
}

async function readWithLibrdkafka() {
  const { KafkaConsumer } = (await import(env.DRIVER)).default;
  const reset = env.OFFSET_RESET ? { 'auto.offset.reset': env.OFFSET_RESET } : {};
  const consumer = new KafkaConsumer(
    { 'bootstrap.servers': env.KAFKA, 'group.id': 'not-used' },
    reset,
  );
  await promisify(consumer.connect.bind(consumer))({});
  await consume(consumer, printRecord, options);
  await promisify(consumer.disconnect.bind(consumer))();
}

function printRecord(record, guard) {
  failInOutage();
  print('record', guard.partition, record.offset, record.value);
}

const LISTS = {
  replace: ['acme', 'bolt'],
  'add-spec': { key: 'acme', value: 'red', pool: 'eu', weight: 2 },
  'replace-spec': [{ key: 'acme', value: 'blue' }, 'bolt'],
};

async function changeKeys(request) {
  const [group, method, fresh] = request.split(':');
  const names = LISTS[method] ?? ['acme'];
  const [call, spec] = method.split('-');
  const change = new Keys(group)[call](names, spec ? { force: true } : fresh && { restore: false });
  const report = ({ restored = [], restoredCount = 0 }) => {
    print('restored', request, restoredCount, ...restored);
    return 'ok';
  };
  print('changed', request, await change.then(report, codeOf));
}

async function probe(handler) {
  const stop = new AbortController();
  process.on('SIGTERM', () => stop.abort());
  const member = new Member(handler, { ...options, signal: stop.signal });
  let connected;
  do {
    const before = connected;
    connected = member.connected;
    if (connected !== before) print('connected', connected);
    if (member.guards.some((guard) => guard.partition === partitionOf('acme', 1))) print('owns', 0);
  } while (await sleep(POLL_MS, stop.signal));
  await member.ended;
}

async function reportReadiness(handler) {
  const stop = new AbortController();
  process.on('SIGTERM', () => stop.abort());
  const member = new Member(handler, { ...options, prepare, discard, signal: stop.signal });
  let ready;
  do {
    const before = ready;
    ready = member.ready;
    if (ready !== before) print('ready', ready);
  } while (await sleep(POLL_MS, stop.signal));
  await member.ended;
}

let calls = 0;

async function publishing(guard) {
  const call = ++calls;
  while (existsSync('hold')) await pause(POLL_MS);
  guard.publish(call);
  print('published', guard.partition, call);
  if (!existsSync('return')) await loop(guard);
}

async function callRefusingOwner(id) {
  const router = new Router(env.GROUP, { topic: env.TOPIC });
  const refuse = () => {
    print('attempt', id);
    throw new NotOwner();
  };
  await router.call('acme', refuse, { timeout: 500 }).finally(() => router.close());
}

async function respond(member, id) {
  try {
    await member.serveOf(env.TOPIC, 0, async (state, guard) => {
      print('admitted', id, state);
      while (!existsSync(`finish-${id}`) && !existsSync(`raise-${id}`)) {
        await pause(POLL_MS, undefined, { ref: false });
      }
      try {
        guard.check();
        print('finished', id, 'ok');
      } catch {
        print('finished', id, 'lost');
      }
      if (existsSync(`raise-${id}`)) throw new RangeError('the request has failed');
      if (existsSync(`call-${id}`)) await callRefusingOwner(id);
    });
  } catch (error) {
    if (error instanceof NotOwner) print('refused', id);
    else if (error instanceof BatonError) print('failed', id);
    else if (!(error instanceof RangeError)) throw error;
  }
}

async function serve(handler) {
  const stop = new AbortController();
  process.on('SIGTERM', () => stop.abort());
  const member = new Member(handler, { ...options, signal: stop.signal });
  setInterval(() => {
    for (const file of readdirSync('.').filter((name) => /^request-\d+$/.test(name))) {
      rmSync(file);
      void respond(member, file.slice('request-'.length));
    }
  }, POLL_MS).unref();
  await member.ended;
}

async function ending() {
  const member = new Member(() => undefined, options);
  print('ended', member.hasEnded);
  await member.leave();
  print('ended', member.hasEnded);
}

const handlers = {
  async compute(guard) {
    for (let turns = 1; await sleep(0, guard.signal); turns++) {
      compute(5);
      if (turns === 10) print('turns', guard.partition);
    }
    print('end', guard.partition);
  },
  step: (guard) =>
    repeat(guard, async () => {
      print('inside', guard.partition);
      await untilFile('finish');
      print('saved', guard.partition);
    }),
  loop,
  monthly: (guard) => loop(guard, MONTH_MS),
  return: () => undefined,
  crash: () => {
    throw 'no configuration';
  },
  blocking: (guard) => untilFile('finish').then(() => print('end', guard.partition)),
  hog,
  offsets,
  cursor,
  probe: (guard) => loop(guard, MONTH_MS),
  burn: (guard) => repeat(guard, () => compute(guard.partition === 0 ? 10 : 0)),
  count: (guard) => repeat(guard, () => guard.addLoad(guard.partition === 0 ? 100 : 1)),
  fence: fencing,
  serve: publishing,
};

const name = process.argv[2];
const handler = (guard, state) => {
  print('start', guard.partition, guard.token);
  return name === 'warm' || name === 'ready' ? warm(guard, state) : handlers[name](guard);
};
try {
  if (name === 'probe') await probe(handler);
  else if (name === 'serve') await serve(handler);
  else if (name === 'ready') await reportReadiness(handler);
  else if (name === 'keys') await Promise.all(env.CHANGES.split(' ').map(changeKeys));
  else if (name === 'ending') await ending();
  else if (name === 'warm') await run(handler, { ...options, prepare, discard });
  else if (name !== 'kafka') await run(handler, options);
  else await (env.DRIVER === 'kafkajs' ? readWithKafkaJs() : readWithLibrdkafka());
  if (env.DRAIN) {
    print('returned', 0);
    void untilFile('finish').then(() => print('drained', 0));
  }
} catch (error) {
  print('fatal', codeOf(error), error.message);
  process.exit(1);
}
