// How a client chooses its cluster. The scenarios cover members.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { Client } from '../dist/http.js';
import { Identity } from '../dist/identity.js';
import { Router } from '../dist/index.js';
import { judge, Survey } from '../dist/survey.js';
import { Change } from '../dist/tickets.js';

const findingOf = (word) => (word.length === 1 ? { kind: 'named', cluster: word } : { kind: word });

/** Each distinct order of the words. */
function orders(words) {
  if (words.length === 0) return [[]];
  return [...new Set(words)].flatMap((word) =>
    orders(words.toSpliced(words.indexOf(word), 1)).map((rest) => [word, ...rest]),
  );
}

/** Servers that name these clusters, or never answer. `paths` has what they were asked for. */
async function listen(t, ...clusters) {
  const [servers, paths] = [[], new Set()];
  for (const cluster of clusters) {
    const server = createServer((request, response) => {
      paths.add(request.url);
      if (cluster !== 'silent') response.writeHead(200, { 'x-baton-cluster': cluster }).end();
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    t.after(() => server.close().closeAllConnections());
    servers.push(`127.0.0.1:${server.address().port}`);
  }
  return { servers, paths };
}

test('the verdicts are as pinned in every order', () => {
  const file = new URL('../../vectors/cluster-choice.jsonl', import.meta.url);
  for (const line of readFileSync(file, 'utf8').trim().split('\n')) {
    const { answers, verdict } = JSON.parse(line);
    for (const order of orders(answers)) {
      assert.equal(judge(order.map(findingOf)), verdict, order.join());
    }
  }
});

test('the grace period begins when half agree, and a dissenter ends it', () => {
  const survey = new Survey('vwxyz');
  survey.record('v', findingOf('a'), 1);
  survey.record('w', findingOf('a'), 2);
  assert.equal(survey.endsAt, Infinity);
  survey.record('x', findingOf('a'), 3);
  survey.record('y', findingOf('a'), 4);
  assert.deepEqual([survey.cluster(502), survey.cluster(503)], [undefined, 'a']);
  survey.record('z', findingOf('b'), 5);
  assert.equal(survey.cluster(Infinity), undefined);
});

test('the first choice stands', () => {
  const identity = new Identity(['v', 'w'], undefined);
  identity.choose('a');
  identity.choose('b');
  assert.equal(identity.cluster, 'a');
});

test('a change and a router fail with the findings, and send nothing', async (t) => {
  const { servers, paths } = await listen(t, 'a', '', 'b');
  const text =
    `cannot choose a cluster: ${servers[0]} names cluster a; ${servers[1]} names no cluster; ` +
    `${servers[2]} names cluster b. At least half of the addresses must name one cluster, and ` +
    'none another: correct the addresses, or set BATON_CLUSTER';
  const change = new Change(new Client({ servers }), '/tickets', { method: 'PATCH', path: '/' });
  const router = new Router('g', { servers });
  t.after(() => router.close());
  const [{ failure }, error] = await Promise.all([
    change.run(3_000, 3_000),
    router.address('acme', { timeout: 3_000 }).catch((error) => error),
  ]);
  assert.equal(failure.message, text);
  assert.ok(error.message.endsWith(text), error.message);
  assert.deepEqual([...paths], ['/healthz']);
});

test('a survey ends with its call', async (t) => {
  const client = new Client(await listen(t, 'a', 'silent'));
  // With more time, the survey would succeed after the grace period.
  const { failure } = await client.persist('GET', '/', 0);
  assert.match(failure.message, /^cannot choose a cluster: .*does not respond \(timed out\)/);
  assert.ok(client.identity.needsSurvey);
});
