// What the pages say while nodes are down. Each test starts its own cluster.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { WAIT, openPage } from './browser.js';
import { request, startCluster } from './cluster.js';

async function start(browser, t) {
  const cluster = await startCluster();
  const signal = (name, ...nodes) => nodes.forEach((n) => process.kill(cluster.pid(n), name));
  t.after(() => (signal('SIGCONT', 1, 2, 3), cluster.stop()));
  await request(cluster.urls[0], 'PUT', '/v1/groups/shop/keys', { keys: ['acme'] });
  const page = await openPage(browser, `${cluster.urls[0]}/#/nodes`, {
    viewport: { width: 760, height: 900 },
  });
  t.after(() => page.close());
  const heading = (name) => page.getByRole('heading', { name }).waitFor(WAIT);
  await heading('Can another node fail? Yes.');
  return { cluster, page, signal, heading };
}

async function loseNodesInTurn(browser, t) {
  const { page, signal, heading } = await start(browser, t);
  const open = (name) => page.getByRole('link', { name, exact: true }).click();
  await open('Groups');
  await page.getByRole('row', { name: /^shop .* 0 0 of 1$/ }).waitFor(WAIT);
  signal('SIGSTOP', 2, 3);
  await page.getByRole('row', { name: /^shop .* unknown unknown$/ }).waitFor(WAIT);
  await page.getByText('1 of 3 nodes answer, NO QUORUM').waitFor(WAIT);

  signal('SIGSTOP', 1);
  await heading('The current state is unknown');
  await page.getByText('State of the nodes unknown').waitFor(WAIT);
  await open('Topics');
  await page.getByText('This page shows the state as of').waitFor(WAIT);
  await open('Nodes');
  await heading('Can another node fail? Unknown.');

  signal('SIGCONT', 2, 3);
  const notice = page.getByText('Node 1 stopped responding.');
  await notice.waitFor(WAIT);
  await heading('Can another node fail? No.');
  signal('SIGCONT', 1);
  await heading('Can another node fail? Yes.');
  await notice.waitFor({ ...WAIT, state: 'detached' });
}

async function restartOthers(browser, t) {
  const { cluster, page, signal, heading } = await start(browser, t);
  signal('SIGSTOP', 1);
  signal('SIGKILL', 2, 3);
  await heading(/^Nodes, as node [23] sees them$/);
  await page.getByRole('row', { name: /^1 not responding/ }).waitFor(WAIT);
  assert.notEqual(new URL(page.url()).origin, cluster.urls[0]);
  await page.setViewportSize({ width: 360, height: 800 });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
}

export function testOutages(browser) {
  test('old data is marked, and the page finds a node that it last knew as dead', (t) =>
    loseNodesInTurn(browser(), t));
  test('the page moves to a restarted node that does not know its origin', (t) =>
    restartOthers(browser(), t));
}
