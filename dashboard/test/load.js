// The browser tests of load. They use the cluster of `browser.test.js`. A real measurement takes a
// minute, so the first test answers in the place of the node.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { WAIT, assertNoProblems, openPage } from './browser.js';
import { Member, createTopic, request } from './cluster.js';
import { contextWith } from './lag.js';

const HOT = '<b>acme</b>';
const MOVE = { topic: '@keys', partition: 1, key: '<i>bolt</i>', from: 'ann', to: 'ben' };

function answers(group, now) {
  const member = (member_id, load, limit) => ({
    ...{ member_id, load, limit, share: load / 10, partitions: 3, overloaded_since_ms: null },
  });
  const figures = { size: 0.1, from_before: 1.6, from_after: 1.5, to_before: 0.4, to_after: 0.5 };
  const moved = { revision: 1, at_ms: now - 30_000, kind: 'load', cause: 'bolt moves', moved: [] };
  return {
    [`${group}/load`]: {
      ...{ unit: 'records', total: 20, members: [member('ben', 4, null), member('ann', 16, 12)] },
      largest: [{ topic: '@keys', partition: 0, key: HOT, member_id: 'ann', load: 15, share: 1.5 }],
      peaks: [1.9, 1.6].map((share, i) => ({ at_ms: now - 40_000 + i * 20_000, share })),
      problems: [{ code: 'HOT_PARTITION', detail: `${HOT} alone has 1.50` }],
    },
    [`${group}/history`]: { records: [{ ...moved, planned: [MOVE] }], next: 1 },
    [`${group}/plan`]: {
      ...{ partitions: 6, moves: [], by_load: [{ moved: MOVE, ...figures, gain_percent: 80 }] },
    },
  };
}

async function drawing(browser, url) {
  await createTopic(url, 'tenants', 6);
  await request(url, 'PATCH', '/v1/groups/uneven/config', { 'consumer.assignor': 'load' });
  const ann = new Member(url, 'uneven', 'ann', ['tenants']);
  void ann.run();
  const viewport = { width: 390, height: 844 };
  const given = answers('/v1/groups/uneven', Date.now());
  const context = await contextWith(browser, given, { viewport });
  const page = await openPage(context, `${url}/#/groups/uneven`);
  const load = page.getByRole('region', { name: 'Load' });
  await load.getByText(`${HOT} alone has 1.50.`).waitFor(WAIT);
  const busiest = load.getByRole('row').nth(1);
  await busiest.getByRole('img', { name: `${HOT}: 15 records/s, 2 other keys: 1` }).waitFor();
  await busiest.getByRole('cell', { name: '12 records/s' }).waitFor();
  assert.ok((await busiest.getByRole('img').boundingBox()).width > 80, 'the bar has room');
  await load.getByText('at most 1.90, now 1.60. ▲').waitFor();
  await load.getByRole('img', { name: 'bolt moves' }).waitFor();
  await page.getByRole('button', { name: 'Compute' }).click();
  await page.getByText(/^<i>bolt<\/i> \(0.10\).* 80 % of the price: not yet$/).waitFor(WAIT);
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
  await assertNoProblems(page);
  ann.stop();
  await context.close();
}

async function setting(browser, url) {
  const name = 'consumer.assignor';
  const stored = async () => (await request(url, 'GET', '/v1/groups/chosen/config'))[name];
  await request(url, 'PATCH', '/v1/groups/chosen/config', { [name]: 'range' });
  const page = await openPage(browser, `${url}/#/groups/chosen/settings`);
  const item = page.getByRole('listitem').filter({ has: page.getByText(name, { exact: true }) });
  await item.locator('strong').getByText('range').waitFor(WAIT);
  for (const [label, shown, value] of [
    ['load', 'load', 'load'],
    ['not set', 'default', undefined],
  ]) {
    await item.getByRole('button').click();
    await page.getByLabel('Value for chosen').selectOption({ label });
    await assertNoProblems(page);
    await page.getByRole('button', { name: 'Save' }).click();
    await item.getByText(shown, { exact: true }).waitFor(WAIT);
    assert.equal(await stored(), value);
  }
  await page.close();
}

/** `running` returns the browser and the address of a node, once they have started. */
export function testLoad(running) {
  test('load is shown by member and key, with its moves', () => drawing(...running()));
  test('the assignor is chosen by its name', () => setting(...running()));
}
