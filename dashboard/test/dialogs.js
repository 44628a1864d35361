// Dialogs belong to what they were opened for. The tests use the cluster of `browser.test.js`.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { WAIT, openPage } from './browser.js';
import { Member, request } from './cluster.js';

const SESSION = 'consumer.session.timeout.ms';

/** A group with two keys and a member that outlasts the test. */
async function createGroup(url, group, member = 'ann') {
  await request(url, 'PATCH', `/v1/groups/${group}/config`, { [SESSION]: 120_000 });
  await request(url, 'PUT', `/v1/groups/${group}/keys`, { keys: ['ACME', 'acme'] });
  await new Member(url, group, member, [], { joinsWith: { keys: true } }).beat();
}

const button = (page, name) => page.getByRole('button', { name, exact: true }).first();

async function leaveEveryDialog(browser, url) {
  for (const group of ['d-other', 'd-busy', 'd-paused']) await createGroup(url, group);
  await request(url, 'POST', '/v1/groups/d-paused/members/ann/drain');
  await request(url, 'POST', '/v1/groups/d-paused/pause', { for_ms: 600_000 });
  await request(url, 'PUT', '/v1/groups/d-empty/keys', { keys: ['acme'] });
  await request(url, 'PATCH', '/v1/groups/d-empty/keys', { suspend: ['acme'] });
  const page = await openPage(browser, `${url}/#/groups/d-other`);
  for (const [path, ...names] of [
    ['groups/d-empty', 'Delete …'],
    ['groups/d-busy', 'Rebalance now …', 'Pause …', 'Drain …', 'Remove …'],
    ['groups/d-paused', 'Resume …', 'Stop draining …'],
    ['groups/d-busy/keys/acme', 'Suspend …'],
    ['groups/d-empty/keys/acme', 'Resume …'],
    ['groups/d-busy/settings', `Change ${SESSION}`, 'Change consumer.assignor'],
    ['nodes', 'Replace …'],
  ]) {
    await page.goto(`${url}/#/groups/d-other`);
    await page.goto(`${url}/#/${path}`);
    for (const name of names) {
      await button(page, name).click(WAIT);
      await page.getByRole('dialog').waitFor(WAIT);
      await page.goBack();
      await page.getByRole('heading', { name: 'd-other' }).waitFor(WAIT);
      assert.equal(await page.locator('dialog').count(), 0, `${name} follows to another group`);
      await page.goForward();
      await button(page, name).waitFor(WAIT);
      assert.equal(await page.locator('dialog').count(), 0, `${name} returns`);
    }
  }
  await page.close();
}

async function stateCurrentSession(browser, url) {
  await createGroup(url, 'd-session', 'ann b');
  const page = await openPage(browser, `${url}/#/groups/d-session`);
  await page.getByLabel('these members left').fill('ann b', WAIT);
  await button(page, 'Compute').click();
  await page.getByText('2 of 2 keys would move.').waitFor(WAIT);
  await button(page, 'Remove …').click();
  await page.getByText('for at most 2 min').waitFor(WAIT);
  await request(url, 'PATCH', '/v1/groups/d-session/config', { [SESSION]: 300_000 });
  await page.getByText('for at most 5 min').waitFor(WAIT);
  await page.close();
}

async function keepInputAndShowCommand(browser, url) {
  const reason = `it's "$HOME"`;
  await createGroup(url, 'd-failing');
  const page = await openPage(browser, `${url}/#/groups/d-failing`);
  await page.getByLabel('Search keys').fill('ACME', WAIT);
  await page.keyboard.press('Enter');
  await page.getByRole('heading', { name: 'ACME', exact: true }).waitFor(WAIT);
  const read = () => request(url, 'GET', '/v1/groups/d-failing/keys/ACME');
  const dialog = page.getByRole('dialog');
  await button(page, 'Suspend …').click();
  await page.getByLabel('Reason, for').fill(reason);
  const changes = [];
  page.on('request', (r) => r.method() !== 'GET' && changes.push(r.url()));
  await dialog.getByRole('button', { name: 'Copy' }).click();
  const command = await dialog.locator('code').textContent();

  await page.route('**/v1/**', (route) => route.abort());
  await page.getByText('The key’s current state is unknown.').waitFor(WAIT);
  assert.deepEqual(changes, [], 'copying the command does not confirm the dialog');
  await button(dialog, 'Suspend').click();
  await dialog.getByText('The change was not confirmed').waitFor(WAIT);
  assert.equal(await page.getByLabel('Reason, for').inputValue(), reason);
  await page.close();

  await promisify(execFile)('sh', ['-c', `${command} --retry 20`], {
    env: { PATH: process.env.PATH },
  });
  assert.equal((await read()).suspended.reason, reason);
}

async function forgetDeletedGroup(browser, url) {
  const path = '/v1/groups/d-again';
  await request(url, 'PUT', `${path}/keys`, { keys: ['first'] });
  const page = await openPage(browser, `${url}/#/groups/d-again`);
  const history = page.getByRole('region', { name: 'What happened' });
  await history.getByText('added key first').first().waitFor(WAIT);
  await button(page, 'Delete …').click();
  await request(url, 'DELETE', `${path}?keys=true`);
  await request(url, 'PUT', `${path}/keys`, { keys: ['second'] });
  await history.getByText('added key second').first().waitFor(WAIT);
  await history
    .getByText('added key first')
    .first()
    .waitFor({ state: 'detached', ...WAIT });
  await history.waitFor(WAIT);
  assert.equal(await page.locator('dialog').count(), 0);
  await page.close();
}

export function testDialogs(setup) {
  test('no dialog survives a change of page', () => leaveEveryDialog(...setup()));
  test('a dialog states the current session', () => stateCurrentSession(...setup()));
  test('a failed dialog keeps its input, and its command does the same', () =>
    keepInputAndShowCommand(...setup()));
  test('a new group inherits neither the history nor the dialog of a deleted one', () =>
    forgetDeletedGroup(...setup()));
}
