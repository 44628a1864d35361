// An HTTP service that keeps a counter for each key in memory, and a program that calls it.
//
//   baton keys add counters acme bolt cato
//   node counters.mjs serve 8001            # start more of them, on other ports
//   node counters.mjs call acme bolt cato
import { once } from 'node:events';
import { createServer } from 'node:http';
import { Member, NotOwner, Router, sleep } from 'baton-client';

const group = process.env.GROUP ?? 'counters';
const stop = new AbortController();
process.on('SIGTERM', () => stop.abort()).on('SIGINT', () => stop.abort());

async function serve(port) {
  const counts = new Map();
  // A counter exists while this process owns its key.
  const own = async (tenant) => {
    counts.set(tenant, 0);
    await sleep(Infinity, tenant.signal);
    counts.delete(tenant);
  };
  const server = createServer((request, response) => {
    const [path, query] = request.url.split(/\?(.*)/);
    if (request.method !== 'POST' || path !== '/count') return response.writeHead(404).end();
    const key = new URLSearchParams(query).get('key');
    const tenant = member.guard(key);
    // 421 Misdirected Request: the caller's route is out of date.
    if (!counts.has(tenant)) return response.writeHead(421).end();
    const count = counts.get(tenant) + 1;
    counts.set(tenant, count);
    response.writeHead(200, { 'content-type': 'application/json' });
    response.end(JSON.stringify({ key, count, token: tenant.token }));
  });
  await once(server.listen(port, '127.0.0.1'), 'listening');
  const address = `127.0.0.1:${server.address().port}`;
  const member = new Member(own, { group, keys: true, address, signal: stop.signal });
  await member.ended;
  server.close().closeAllConnections();
}

async function call(keys) {
  const router = new Router(group);
  for (let i = 0; await sleep(10, stop.signal); i += 1) {
    const key = keys[i % keys.length];
    const body = await router.call(key, async (address) => {
      const url = `http://${address}/count?key=${encodeURIComponent(key)}`;
      const response = await fetch(url, { method: 'POST' });
      const text = await response.text();
      if (response.status === 421) throw new NotOwner();
      if (!response.ok) throw new Error(`${address} answered ${response.status}`);
      return text;
    });
    console.log(body);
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
