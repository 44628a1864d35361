// The table of keys, the page of a key, and a team's token.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { WAIT, assertNoProblems, openPage } from './browser.js';
import { Member, request, startCluster, tenants, until } from './cluster.js';

async function confirm(page, name, reason) {
  await page.getByRole('button', { name: `${name} …` }).click(WAIT);
  if (reason) await page.getByLabel('Reason, for').fill(reason);
  await page.getByRole('button', { name, exact: true }).click();
}

async function assertFitsPhone(page) {
  await page.setViewportSize({ width: 360, height: 800 });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
}

async function repairKey(browser, url) {
  const [key, error] = [`z/../<b>100% & #?+${'x'.repeat(150)}`, '<img src=x> no such table'];
  await request(url, 'PUT', '/v1/groups/shops/keys', { keys: [...tenants(199), key] });
  await request(url, 'PUT', '/v1/groups/shops/offsets', { offsets: [{ key, offset: 4711 }] });
  const ann = new Member(url, 'shops', 'ann', [], { joinsWith: { keys: true } });
  ann.stalled = [{ topic: '@keys', partitions: [199], error }];
  void ann.run(200);
  const page = await openPage(browser, `${url}/#/groups/shops`);
  const first = page.getByRole('table', { name: 'Keys' }).getByRole('row').nth(1);
  await first.filter({ hasText: `${key}failing: ${error}` }).waitFor(WAIT);
  assert.equal(await page.getByRole('searchbox').count(), 1);
  await assertFitsPhone(page);

  await page.getByRole('link', { name: 'Groups' }).click();
  await page.getByRole('row', { name: 'shops workers' }).waitFor(WAIT);
  await page.getByRole('searchbox').fill('<B>100% &');
  await page.getByRole('row', { name: `${key} shops` }).waitFor(WAIT);
  await assertFitsPhone(page);
  await page.keyboard.press('Enter');
  await page.getByRole('heading', { name: key }).waitFor(WAIT);
  await page.reload();
  for (const text of [`Last error, on ann: ${error}`, /^127.0.0.1$/, '4,711', 'granted to ann'])
    await page.getByText(text).waitFor(WAIT);
  await assertFitsPhone(page);
  await assertNoProblems(page);

  await confirm(page, 'Suspend', '<b>migration</b>');
  await page.getByText(/^Suspended since/).waitFor(WAIT);
  await page.getByText('Reason: <b>migration</b>').waitFor();
  assert.equal(await page.locator('main b, main img').count(), 0);
  ann.stalled = [];
  await confirm(page, 'Resume');
  await page.getByText('Working.').waitFor(WAIT);
  await page.goto(`${url}/#/groups/shops/keys/tenant`);
  await page.getByText('The group has no such key.').waitFor(WAIT);
  ann.stop();
  await page.close();
}

async function showValueAndPool(browser, url) {
  const value = `<img src=x>https://${'x'.repeat(300)}`;
  const keys = [{ key: 'door', value, pool: 'eu' }, 'yard'];
  await request(url, 'PUT', '/v1/groups/cameras/keys', { keys });
  const joinsWith = { keys: true, pools: ['default', 'us'] };
  const ann = new Member(url, 'cameras', 'ann', [], { joinsWith });
  void ann.run(200);
  const page = await openPage(browser, `${url}/#/groups/cameras`);
  await page.getByText('No member serves the pool eu, which has 1 key.').first().waitFor(WAIT);
  await page.getByRole('cell', { name: 'default, us' }).waitFor(WAIT);
  await page.goto(`${url}/#/groups/cameras/keys/door`);
  for (const text of [value, 'No worker serves the pool eu.'])
    await page.getByText(text).waitFor(WAIT);
  assert.equal(await page.locator('main img').count(), 0);
  await assertFitsPhone(page);
  await assertNoProblems(page);
  ann.stop();
  await page.close();
}

async function suspendMany(browser, url) {
  const [keys, path] = [tenants(1_200), '/v1/groups/parked/keys'];
  await request(url, 'PUT', path, { keys });
  for (const suspend of [keys.slice(0, 600), keys.slice(600)])
    await request(url, 'PATCH', path, { suspend, reason: 'unpaid' });
  const page = await openPage(browser, `${url}/#/groups/parked`);
  await page.getByLabel('Search keys').fill('tenant-999', WAIT);
  await page.getByRole('row', { name: /^tenant-999 .*unpaid/ }).waitFor(WAIT);
  await page.close();
}

async function changeKeysOften(browser, url) {
  const call = (method, rest, body) => request(url, method, `/v1/groups/busy${rest}`, body);
  await call('PUT', '/keys', { keys: ['first'] });
  const ann = new Member(url, 'busy', 'ann', [], { joinsWith: { keys: true } });
  void ann.run(200);
  for (let n = 0; n < 310; n++)
    await call('PATCH', '/keys', { add: [{ key: 'first', value: `${n}` }] });
  await until(async () => (await call('GET', '/history')).records.some((r) => r.incomplete));
  const page = await openPage(browser, `${url}/#/groups/busy`);
  await page.getByRole('row', { name: /^first .*ann/ }).waitFor(WAIT);
  const ownersRead = page.waitForResponse(
    async (r) => r.url().endsWith('/assignment') && (await r.text()).includes('second'),
    WAIT,
  );
  await call('PATCH', '/keys', { add: [{ key: 'second' }] });
  await ownersRead;
  ann.stop();
  await page.close();
}

async function useTeamTokens(browser, t) {
  const cluster = await startCluster('--secure', '--nodes', '1');
  t.after(cluster.stop);
  const url = `https://${cluster.addresses[0]}`;
  const node = readFileSync(`/proc/${cluster.pid(1)}/cmdline`, 'utf8').split('\0');
  const file = node[node.indexOf('--principals') + 1];
  const [root, admin, reader, worker] = [
    'root --role admin',
    'kim --role admin --groups shop-',
    'lee --role read --groups shop-',
    'max --role member --groups shop- --limit-reads=false',
  ].map(
    (line) =>
      JSON.parse(
        execFileSync(node[0], [...`token create ${line} -o json --file`.split(' '), file], {
          stdio: 'pipe',
        }),
      ).token,
  );
  const page = await openPage(browser, url, { ignoreHTTPSErrors: true });
  const send = async (token, method, path, data) =>
    (
      await page.request.fetch(url + path, {
        method,
        data,
        headers: { authorization: `Bearer ${token}` },
      })
    ).ok();
  await until(() => send(reader, 'GET', '/v1/whoami'));
  for (const group of ['shop-eu', 'payroll'])
    await until(() => send(root, 'PUT', `/v1/groups/${group}/keys`, { keys: ['acme'] }));
  const logIn = (token) =>
    page
      .getByLabel('Token')
      .fill(token)
      .then(() => page.keyboard.press('Enter'));

  await logIn(admin);
  await page.getByText('limited to groups whose names start with “shop-”').waitFor(WAIT);
  page.problems.length = 0;
  for (const name of ['Topics', 'Nodes', 'Groups']) {
    await page.getByRole('link', { name, exact: true }).click();
    await page.getByRole('heading', { name }).first().waitFor(WAIT);
    assert.doesNotMatch(await page.locator('main').innerText(), /Replace …|payroll/);
  }
  await page.getByRole('searchbox').fill('acme');
  await page.getByRole('link', { name: 'acme' }).click(WAIT);
  await confirm(page, 'Suspend');
  await page.getByText(/^Suspended since .* by kim/).waitFor(WAIT);
  await assertNoProblems(page);

  await page.getByRole('button', { name: 'Log out' }).click();
  await logIn(reader);
  await page.getByText('lee (read)').waitFor(WAIT);
  await page.getByText(/^Suspended since/).waitFor(WAIT);
  assert.equal(await page.getByRole('button', { name: /Suspend|Resume/ }).count(), 0);
  await page.goto(`${url}/#/groups/payroll/keys/acme`);
  await page
    .getByRole('alert')
    .getByText(/shop-|payroll/)
    .waitFor(WAIT);

  // This token reads all groups, but changes only its own.
  await page.getByRole('button', { name: 'Log out' }).click();
  await logIn(worker);
  await page.getByText('max (member)').waitFor(WAIT);
  await page.getByText('The group has no workers.').waitFor(WAIT);
  assert.equal(await page.getByRole('button', { name: 'Suspend' }).count(), 0);
  await page.goto(`${url}/#/groups/shop-eu/keys/acme`);
  await page.getByRole('button', { name: 'Resume' }).click(WAIT);
  await page.getByRole('dialog').getByText('CURL_CA_BUNDLE="$BATON_CA" curl').waitFor();
  await page.close();
}

export function testKeys(setup) {
  test('a failing key comes first, and is found, suspended and resumed', () =>
    repairKey(...setup()));
  test('a key shows its value, and that its pool has no workers', () =>
    showValueAndPool(...setup()));
  test('the table knows more suspensions than the group lists', () => suspendMany(...setup()));
  test('the page follows owners that the history only summarizes', () =>
    changeKeysOften(...setup()));
  test('a team’s token is offered only what it may do', (t) => useTeamTokens(setup()[0], t));
}
