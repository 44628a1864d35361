// An HTTP service that keeps a counter for each key in memory, and a program that calls it.
//
//   baton keys add counters acme bolt cato
//   node counters.mjs serve 8001            # start more of them, on other ports
//   node counters.mjs call acme bolt cato
//
// With DATABASE_URL, the counts are stored in PostgreSQL. Create the tables with
// clients/counters.sql, and install `pg`. docs/workers/routing.md explains the design.
import { once } from 'node:events';
import { createServer } from 'node:http';
import { setTimeout } from 'node:timers';
import { setTimeout as delay } from 'node:timers/promises';
import { Lost, Member, NotOwner, Router, sleep } from 'baton-client';
import { fenced, register } from 'baton-client/postgres';

const group = process.env.GROUP ?? 'counters';
const stop = new AbortController();
process.on('SIGTERM', () => stop.abort()).on('SIGINT', () => stop.abort());

async function openDatabase(connectionString) {
  const { default: pg } = await import('pg');
  const pool = new pg.Pool({
    connectionString,
    connectionTimeoutMillis: 5_000,
    statement_timeout: 10_000, // `register` may wait for 5 s.
    query_timeout: 11_000, // For a server that does not respond at all.
  });
  pool.on('error', (error) => console.error('idle connection closed:', error.message));
  return {
    register: (tenant) => register(pool, tenant),
    async read(key) {
      const query = 'select count from counter where resource = $1';
      const { rows } = await pool.query(query, [`${group}/${key}`]);
      return Number(rows[0]?.count ?? 0);
    },
    async write(tenant, count) {
      const query = `insert into counter (resource, count) values ($1, $2)
        on conflict (resource) do update set count = excluded.count`;
      await fenced(pool, tenant, (db) => db.query(query, [`${group}/${tenant.key}`, count]));
    },
    close: () => pool.end(),
  };
}

/** Stores nothing, so a count restarts with each owner. */
const noDatabase = {
  register: () => undefined,
  read: () => 0,
  write: (tenant) => tenant.check(),
  close: () => undefined,
};

/** The state of one key. */
class Counter {
  error;
  #queue = Promise.resolve();

  constructor(store, count) {
    this.store = store;
    this.count = count;
  }

  /** Each call waits for the previous call, as with a lock. */
  increment(tenant) {
    const result = this.#queue.then(() => this.#writeNext(tenant));
    this.#queue = result.catch(() => undefined);
    return result;
  }

  async #writeNext(tenant) {
    if (this.error) throw new NotOwner(`${tenant} must be reloaded`);
    try {
      await this.store.write(tenant, this.count + 1);
    } catch (error) {
      this.error = error; // The write may have been committed, so `count` may be wrong.
      throw error;
    }
    this.count += 1;
    return this.count;
  }
}

async function own(tenant, counter) {
  await counter.store.register(tenant); // Locks out the previous owner.
  counter.count = await counter.store.read(tenant.key); // Catches up with its last writes.
  tenant.publish(counter);
  while (await sleep(200, tenant.signal)) {
    // The library reports the error, and calls `prepare` and `own` again.
    if (counter.error) throw counter.error;
  }
}

async function handle(member, request) {
  const [path, search] = request.url.split(/\?(.*)/);
  if (request.method !== 'POST' || path !== '/count') return [404, { error: 'not found' }];
  const query = new URLSearchParams(search);
  const key = query.get('key') ?? '';
  const delayMs = Number(query.get('delay_ms') ?? 0);
  if (!(delayMs >= 0)) return [400, { error: 'delay_ms must be a non-negative number' }];
  try {
    return await member.serve(key, async (counter, tenant) => {
      const started = Date.now();
      await delay(delayMs); // Simulates slow work.
      const count = await counter.increment(tenant);
      const { token } = tenant;
      return [200, { key, count, token, started_ms: started, finished_ms: Date.now() }];
    });
  } catch (error) {
    // After these two errors nothing was written, so the router may retry.
    const isMisdirected = error instanceof NotOwner || error instanceof Lost;
    return [isMisdirected ? 421 : 500, { error: error.message }];
  }
}

async function serve(port) {
  const url = process.env.DATABASE_URL;
  const store = url ? await openDatabase(url) : noDatabase;
  const server = createServer(async (request, response) => {
    const [status, body] = await handle(member, request);
    if (stop.signal.aborted) response.setHeader('connection', 'close');
    response.writeHead(status, { 'content-type': 'application/json' });
    response.end(JSON.stringify(body));
  });
  await once(server.listen(port, '127.0.0.1'), 'listening');
  const member = new Member(own, {
    group,
    keys: true,
    address: `127.0.0.1:${server.address().port}`,
    // The previous owner may still be writing.
    prepare: async ({ key }) => new Counter(store, await store.read(key)),
    signal: stop.signal,
  });
  // After a signal, the member keeps serving each key until its next owner is prepared.
  await member.ended;
  // Closing waits for responses in progress, but a silent client must not block it.
  setTimeout(() => server.closeAllConnections(), 5_000).unref();
  await once(server.close(), 'close');
  await store.close();
}

async function send(key, address) {
  const query = new URLSearchParams({ key, delay_ms: process.env.DELAY_MS ?? '0' });
  const response = await fetch(`http://${address}/count?${query}`, {
    method: 'POST',
    signal: AbortSignal.timeout(20_000),
  });
  const body = await response.text();
  if (response.status === 421) throw new NotOwner();
  if (!response.ok) throw new Error(`${address} responded with status ${response.status}: ${body}`);
  return body;
}

async function call(keys) {
  const router = new Router(group);
  const timeout = Number(process.env.TIMEOUT_MS ?? 30_000);
  for (let i = 0; await sleep(10, stop.signal); i += 1) {
    const key = keys[i % keys.length];
    console.log(await router.call(key, (address) => send(key, address), { timeout }));
  }
}

const [command, ...args] = process.argv.slice(2);
try {
  if (command === 'serve' && args.length === 1) await serve(Number(args[0]));
  else if (command === 'call' && args.length > 0) await call(args);
  else throw new Error('usage: counters.mjs serve PORT | call KEY...');
} catch (error) {
  console.error(error.message);
  process.exit(1);
}
