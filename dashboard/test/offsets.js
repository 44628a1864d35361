// The browser tests of offsets, lag, topics and settings. They use the cluster of `browser.test.js`.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { WAIT, assertNoProblems, openPage } from './browser.js';
import { Member, createTopic, request } from './cluster.js';
import { contextWith, partition, total } from './lag.js';

/** Names are texts of users. */
export const CLUSTER_NAME = '<i>staging</i>';
const PHONE = { viewport: { width: 390, height: 844 } };

const row = (page, table, name) =>
  page.getByRole('table', { name: table }).getByRole('row', { name });

async function assertFitsAndClose(page) {
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
  await page.getByRole('banner').getByText(CLUSTER_NAME).waitFor(WAIT);
  assert.equal(await page.locator('i, b, img').count(), 0);
  await assertNoProblems(page);
  await page.close();
}

/** `running` returns the browser and the address of a node. */
export function testOffsets(running) {
  test('a topic leads to an empty group, which shows its offsets and is deleted', () =>
    emptyGroup(...running()));
  test('a Kafka group shows its lag, and why a lag is unknown', () => kafkaGroup(...running()));
  test('a setting is changed with a unit, and returns to its default', () => setting(...running()));
}

async function emptyGroup(browser, url) {
  await createTopic(url, 'archive', 2);
  await request(url, 'PUT', '/v1/topics/archive/layout', { zones: [['<b>eu</b>']], weights: [7] });
  const offsets = [{ topic: 'archive', partition: 1, offset: 1_234, metadata: '<img src=x>' }];
  await request(url, 'PUT', '/v1/groups/old%2Fjob/offsets', { offsets });
  const page = await openPage(browser, `${url}/#/topics`);
  await row(page, 'Topics', 'archive Baton 2').waitFor(WAIT);
  await page.keyboard.press('/');
  await page.keyboard.type('ARCH');
  await assertNoProblems(page);
  await page.keyboard.press('Enter');
  await row(page, 'Partitions', '0 <b>eu</b> 7').waitFor(WAIT);
  await assertNoProblems(page);
  await row(page, 'Groups', 'old/job 0').getByRole('link').click(WAIT);
  await row(page, 'Offsets', 'archive 1 <img src=x> 1,234').waitFor(WAIT);
  assert.equal(await page.title(), `old/job – ${CLUSTER_NAME} – Baton`);
  assert.equal(await page.getByRole('button', { name: /Rebalance|Pause/ }).count(), 0);
  await page.getByRole('button', { name: 'Delete' }).click();
  await page.getByRole('dialog').getByText('and its 1 committed offset').waitFor();
  await assertNoProblems(page);
  await page.getByRole('dialog').getByRole('button', { name: 'Delete', exact: true }).click();
  await page.getByRole('table', { name: 'Groups' }).waitFor(WAIT);
  await assert.rejects(request(url, 'GET', '/v1/groups/old%2Fjob'), /UNKNOWN_GROUP/);
  await page.close();
}

async function kafkaGroup(browser, url) {
  await createTopic(url, 'views', 2);
  await request(url, 'PATCH', '/v1/groups/stats/config', {
    'consumer.session.timeout.ms': 600_000,
  });
  await new Member(url, 'stats', 'kim', ['views']).beat();
  const view = {
    total: total(1_200, { unknown_partitions: 1 }),
    members: [{ member_id: 'kim', lag: 1_200, unknown_partitions: 1 }],
    partitions: [
      partition('views', 0, 'kim', null, 9, 'no_commit'),
      partition('views', 1, 'kim', 300, 1_500),
    ],
    notes: [{ reason: 'no_commit', text: 'No commit for <b>views</b>.' }],
  };
  const groups = [
    { group: 'demo', total: total(5) },
    { group: 'stats', total: view.total },
  ];
  const answers = { '/v1/groups/stats/lag': view, '/v1/lag': { groups, problems: [] } };
  const context = await contextWith(browser, answers, PHONE);
  const page = await openPage(context, url);
  await page.getByRole('button', { name: 'Lag', exact: true }).click(WAIT);
  const first = page.getByRole('table', { name: 'Groups' }).getByRole('row').nth(1);
  await first.getByText('≥ 1,200').waitFor(WAIT);
  await first.getByRole('link', { name: 'stats' }).click();
  await page.getByText('Lag: ≥ 1,200.').waitFor(WAIT);
  await row(page, 'Offsets', 'views 1 300 1,200').waitFor(WAIT);
  await row(page, 'Offsets', 'views 0 – no commit').waitFor(WAIT);
  await row(page, 'Members', 'kim ≥ 1,200').getByRole('button', { name: 'Drain' }).waitFor(WAIT);
  assert.equal(await page.getByRole('button', { name: 'Delete' }).count(), 0);

  view.total = total(null, { problem: 'an ACL is missing', stale_lag: 0, age_ms: 180_000 });
  view.partitions = [partition('views', 1, 'kim', 1_500, 1_500, 'stale')];
  await page.getByText('The lag is unknown: an ACL is missing. 3 min ago it was 0.').waitFor(WAIT);
  await row(page, 'Offsets', 'views 1 1,500 stale').waitFor(WAIT);
  await assertFitsAndClose(page);
  await context.close();
}

async function setting(browser, url) {
  const name = 'consumer.assignment.interval.ms';
  const stored = async () => (await request(url, 'GET', '/v1/groups/demo/config'))[name];
  const page = await openPage(browser, `${url}/#/groups/demo`, PHONE);
  await page.getByRole('link', { name: 'Settings' }).click(WAIT);
  const item = page.getByRole('listitem').filter({ hasText: name });
  const save = async (text) => {
    await page.getByLabel('Value for demo').fill(text);
    await page.getByRole('button', { name: 'Save' }).click();
  };
  await item.getByText('Minimum time between target assignments.').waitFor(WAIT);
  await item.getByRole('button').click();
  await save('1h');
  await page.getByRole('alert').getByText('Enter a whole number from 0 to 15 s.').waitFor();
  await assertNoProblems(page);
  await save('2s');
  await item.getByText('default: 100 ms').waitFor(WAIT);
  assert.equal(await stored(), 2_000);
  await item.getByRole('button').click();
  await save('');
  await item.getByText('default', { exact: true }).waitFor(WAIT);
  assert.equal(await stored(), 100);
  await assertFitsAndClose(page);
}
