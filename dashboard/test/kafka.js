// Groups of Kafka clients, with responses in the place of a Kafka cluster and its clients.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { WAIT, assertNoProblems, openPage } from './browser.js';
import { contextWith, partition, total } from './lag.js';

/** The responses for the group `mail`, in which ann and ben read one partition each. */
function groupOf(type, fields) {
  const ids = ['ann', 'ben'];
  const members = ids.map((member_id, n) => {
    const assigned = [{ topic: 'inbox', partitions: [n] }];
    return {
      ...{ member_id, type, assigned, target: assigned, pending_revocation: [] },
      ...{ member_epoch: 4, member_state: 'stable', subscribed_topics: ['inbox'] },
      ...{ session_remaining_ms: 44_000, since_heartbeat_ms: 1_000 },
    };
  });
  const owners = ids.map((owner, n) => ({
    topic: 'inbox',
    partition: n,
    owner,
    state: 'assigned',
  }));
  return {
    '/v1/groups/mail': {
      ...{ group: 'mail', type, state: 'stable', group_epoch: 4, target_epoch: 4, members },
      ...{ assignor: 'uniform', quarantined: null, holds: [], stuck_because: [] },
      ...{ missing_topics: [], ...fields },
    },
    '/v1/groups/mail/assignment': { partitions: owners },
    '/v1/groups/mail/history': { records: [], next: 0 },
    '/v1/groups/mail/plan': { partitions: 2, moves: [] },
    '/v1/groups/mail/lag': {
      total: total(70),
      members: ids.map((member_id, n) => ({ member_id, lag: 70 * n, unknown_partitions: 0 })),
      partitions: [partition('inbox', 0, 'ann', 5, 5), partition('inbox', 1, 'ben', 30, 100)],
      notes: [],
    },
  };
}

async function showLag(browser, url) {
  const context = await contextWith(browser, groupOf('consumer'));
  const page = await openPage(context, `${url}/#/groups/mail`);
  await page.getByText('Lag: 70.').waitFor(WAIT);
  await page.getByRole('row', { name: 'inbox 1 ben 30 100 70' }).waitFor(WAIT);
  await page
    .getByRole('row', { name: /^ben .*70/ })
    .getByRole('button', { name: 'Remove' })
    .click();
  await page.getByRole('dialog').getByText('for at most 45 s').waitFor(WAIT);
  await assertNoProblems(page);

  await page.route('**/v1/groups/mail', (route) => route.fulfill({ status: 503, json: {} }));
  await page.getByText('The current state is unknown.').first().waitFor(WAIT);
  assert.equal(await page.getByText(/Lag: 70|have an owner/).count(), 0);
  await context.close();
}

async function showClassicGroup(browser, url) {
  const fields = { generation: 4, protocol_type: 'consumer', protocol: 'range' };
  const answers = groupOf('classic', fields);
  const context = await contextWith(browser, answers);
  const page = await openPage(context, `${url}/#/groups/mail`);
  await page.getByText('stable · 2 members · range · generation 4').waitFor(WAIT);
  await page.getByText('All 2 partitions have an owner.').first().waitFor(WAIT);
  await page.getByText('Lag: 70.').waitFor(WAIT);
  assert.equal(await page.getByRole('button', { name: /Pause|Drain|Compute/ }).count(), 0);
  await page.getByRole('button', { name: 'Rebalance now' }).click();
  await page.getByText('All members stop and rejoin.').waitFor(WAIT);
  await page.keyboard.press('Escape');
  answers['/v1/groups/mail'].state = 'preparing_rebalance';
  await page.getByText('The group’s members are rejoining.').waitFor(WAIT);
  await assertNoProblems(page);
  await context.close();
}

export function testKafka(setup) {
  test('Kafka consumers show their lag and their own session, while these are current', () =>
    showLag(...setup()));
  test('a classic group shows its generation, and offers only what it supports', () =>
    showClassicGroup(...setup()));
}
