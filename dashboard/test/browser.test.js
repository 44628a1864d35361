// The dashboard in a real browser, with a real cluster.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { WAIT, assertNoProblems, openPage, startBrowser } from './browser.js';
import { Member, createTopic, forEach, request, startCluster, until } from './cluster.js';
import { testDialogs } from './dialogs.js';
import { testHistory } from './history.js';
import { testKafka } from './kafka.js';
import { testKeys } from './keys.js';
import { total } from './lag.js';
import { testLoad } from './load.js';
import { CLUSTER_NAME, testOffsets } from './offsets.js';
import { testOutages } from './outages.js';

let browser, cluster, url;

before(async () => {
  browser = await startBrowser();
  cluster = await startCluster('--demo', '--cluster-name', CLUSTER_NAME);
  url = cluster.urls[0];
});
after(async () => {
  await browser?.close();
  await cluster?.stop();
});

test('the stall after a frozen worker is shown, and its end', async () => {
  // The demo's own deployments and crashes would merge with this rebalance in the history.
  await createTopic(url, 'jobs', 12);
  const [ann, ben] = ['ann', 'ben'].map((id) => new Member(url, 'frozen', id, ['jobs']));
  void ann.run();
  void ben.run();
  const page = await openPage(browser, `${url}/#/groups/frozen`);
  await until(() => [ann, ben].every((m) => m.owned[0]?.partitions.length === 6));
  ben.stop();
  await page.getByText(/^ben.* has sent no heartbeat for/).waitFor(WAIT);
  await page.getByText('6 of 12 partitions stalled.').first().waitFor(WAIT);
  const entry = page
    .getByRole('listitem')
    .filter({ hasText: 'ben sent no heartbeat for its session' })
    .first();
  await entry.getByText(/\d+ stalled for up to \d\d s/).waitFor(WAIT);
  await page.getByText('All 12 partitions have an owner.').first().waitFor(WAIT);
  // The drawing has the same content as a table.
  await page.getByRole('button', { name: 'Table', exact: true }).click();
  const rows = page.getByRole('table', { name: 'Owners' }).getByRole('row');
  assert.ok((await rows.filter({ hasText: 'owned by' }).count()) > 0);
  await assertNoProblems(page);
  await page.close();
});

test('a stuck group is explained and can be freed', async () => {
  await createTopic(url, 'payments', 6);
  const stuck = new Member(url, 'billing', 'worker-7', ['payments'], { confirms: false });
  await stuck.beat();
  void stuck.run();
  const waiting = new Member(url, 'billing', 'eve', ['payments']);
  void waiting.run();
  const page = await openPage(browser, url);
  await page
    .getByRole('region', { name: /Needs attention/ })
    .getByRole('link', { name: 'billing' })
    .click(WAIT);
  await page.getByText(/^Waiting for worker-7.*: asked .* ago to release payments/).waitFor(WAIT);
  await page
    .getByRole('region', { name: 'What it is waiting for' })
    .getByRole('button', { name: 'Remove worker-7' })
    .click();
  const dialog = page.getByRole('dialog', { name: 'Remove worker-7?' });
  await dialog.getByText('Its partitions are stalled until').waitFor();
  stuck.stop();
  await dialog.getByRole('button', { name: 'Remove', exact: true }).click();
  await dialog.waitFor({ state: 'detached' });
  await page.getByText('All 6 partitions have an owner.').first().waitFor(WAIT);
  waiting.stop();
  await assertNoProblems(page);
  await page.close();
});

test('a token is asked for, and its role decides which actions are offered', async () => {
  // Stands in front of the cluster, which has no authentication.
  const context = await browser.newContext();
  await context.route(/\/(v1\/|openapi\.json)/, async (route) => {
    if (route.request().headers().authorization !== 'Bearer secret') {
      return route.fulfill({ status: 401, json: { detail: 'the request has no valid token' } });
    }
    if (route.request().url().endsWith('/v1/whoami')) {
      return route.fulfill({ json: { principal: 'kim', role: 'read' } });
    }
    if (route.request().url().includes('/v1/events')) return route.continue();
    return route.fulfill({ response: await route.fetch() });
  });
  const page = await context.newPage();
  await page.goto(`${url}/#/groups/demo`);
  for (const wrong of ['“secret”', 'wrong']) {
    await page.getByLabel('Token').fill(wrong);
    await page.getByRole('button', { name: 'Log in' }).click();
    await page.getByRole('alert').getByText('does not accept this token').waitFor();
  }
  await page.getByLabel('Token').fill('secret');
  await page.keyboard.press('Enter');
  await page.getByText('kim (read)').waitFor(WAIT);
  await page.getByRole('table', { name: 'Members' }).waitFor(WAIT);
  assert.equal(await page.getByRole('button', { name: /Remove|Rebalance/ }).count(), 0);
  assert.match(await page.getByText('curl').first().textContent(), /\$BATON_TOKEN/);
  await page.getByRole('link', { name: 'Settings' }).click();
  await page.getByText('consumer.session.timeout.ms').waitFor(WAIT);
  assert.equal(await page.getByRole('button', { name: 'Change' }).count(), 0);
  await page.getByRole('button', { name: 'Log out' }).click();
  await page.getByLabel('Token').waitFor();
  await context.unrouteAll({ behavior: 'ignoreErrors' });
  await context.close();
});

test('a Kafka Streams group shows its tasks, their standbys and what it waits for', async () => {
  // Names are texts of users.
  const [ann, ben, topic] = ['<img src=x>ann', 'ben', '<b>words</b>'];
  const tasks = (...partitions) => [{ topic: 'task/1', partitions }];
  const member = (member_id, assigned, standby) => ({
    ...{ member_id, assigned, standby, target: assigned, member_state: 'stable' },
    ...{ member_epoch: 4, pending_revocation: [], subscribed_topics: [], type: 'consumer' },
    ...{ session_remaining_ms: 45_000, since_heartbeat_ms: 0 },
  });
  const view = {
    ...{ group: 'count', type: 'consumer', protocol_type: 'streams', state: 'stable' },
    ...{ group_epoch: 4, target_epoch: 4, assignor: 'sticky', quarantined: null },
    ...{ holds: [], stuck_because: [], missing_topics: [] },
    members: [member(ann, tasks(0, 1), tasks(2)), member(ben, tasks(2), tasks(0, 1))],
    streams: {
      topology_epoch: 0,
      subtopologies: [
        {
          ...{ subtopology_id: '1', tasks: 3, source_topics: [topic] },
          ...{ repartition_source_topics: [], repartition_sink_topics: [] },
          state_changelog_topics: ['count-changelog'],
        },
      ],
      problem: null,
    },
  };
  const owner = (partition, owner) => ({ topic: 'task/1', partition, owner, state: 'assigned' });
  const partitions = [owner(0, ann), owner(1, ann), owner(2, ben)];
  const answers = {
    '': () => view,
    '/assignment': () => ({ partitions }),
    '/lag': () => ({ total: total(0), members: [], partitions: [], notes: [] }),
    '/history': () => ({ records: [], next: 0 }),
  };
  const context = await browser.newContext();
  await context.route(/\/v1\/groups\/count/, (route) => {
    const path = new URL(route.request().url()).pathname.replace('/v1/groups/count', '');
    return answers[path] ? route.fulfill({ json: answers[path]() }) : route.continue();
  });
  const page = await openPage(context, `${url}/#/groups/count`);
  await page.getByText('All 3 tasks have an owner.').first().waitFor(WAIT);
  await page.getByRole('button', { name: 'Table', exact: true }).click();
  const owners = page.getByRole('table', { name: 'Owners' });
  await owners.getByRole('row', { name: `1_0-1 owned by ${ann} ben` }).waitFor(WAIT);
  await owners.getByRole('row', { name: `1_2 owned by ben ${ann}` }).waitFor(WAIT);
  const topology = page.getByRole('table', { name: 'Topology' });
  await topology.getByRole('row', { name: `1 3 ${topic} count-changelog` }).waitFor(WAIT);
  await page.getByText('Protocol: Kafka, streams.').waitFor(WAIT);
  view.streams.problem = `topic ${topic} does not exist`;
  await page
    .getByRole('region', { name: 'What it is waiting for' })
    .getByText(`The Kafka Streams application cannot work: topic ${topic} does not exist.`)
    .waitFor(WAIT);
  assert.equal(await page.locator('main img, main b').count(), 0);
  await assertNoProblems(page);
  await context.unrouteAll({ behavior: 'ignoreErrors' });
  await context.close();
});

test('keys are shown by name, and are deleted only after a warning', async () => {
  const [group, odd] = ['/v1/groups/tenants', '<b>a/b & c</b>'];
  const change = (body) => request(url, 'PATCH', `${group}/keys`, body);
  await change({ add: [{ key: 'acme' }, { key: odd }, { key: 'gone' }] });
  await request(url, 'PUT', `${group}/offsets`, { offsets: [{ key: odd, offset: 42 }] });
  const page = await openPage(browser, `${url}/#/groups/tenants`);
  await page.getByText('No member is working on the group’s 3 keys.').waitFor(WAIT);
  const joinsWith = { keys: true, address: '10.0.3.4:8080' };
  const ann = new Member(url, 'tenants', 'ann', [], { joinsWith });
  const running = ann.run(100);
  await page.getByText('All 3 keys have an owner.').first().waitFor(WAIT);
  await page.getByRole('cell', { name: joinsWith.address }).waitFor(WAIT);
  await page.getByRole('row', { name: `${odd} working ann 42` }).waitFor(WAIT);
  const owner = (key) => page.getByRole('row', { name: `${key} working ann` });
  await owner('gone').waitFor(WAIT);
  await change({ remove: ['gone'] });
  await page.getByText('All 2 keys have an owner.').first().waitFor(WAIT);
  await page.getByLabel('Search keys').fill('A/B');
  await owner('acme').waitFor({ state: 'detached' });
  await owner(odd).waitFor();
  await page.getByLabel('these members left').fill('ann');
  await page.getByRole('button', { name: 'Compute' }).click();
  await page.getByText(/Keys that would move: .*acme/).waitFor(WAIT);
  assert.doesNotMatch(await page.locator('main').innerHTML(), /(@|%40)keys/);
  assert.equal(await page.locator('main b').count(), 0);
  await assertNoProblems(page);

  ann.stop();
  await running;
  await ann.leave();
  await page.getByRole('button', { name: 'Delete …' }).click(WAIT);
  await page.getByRole('button', { name: 'Delete with 2 keys' }).click();
  await page.getByRole('table', { name: 'Groups' }).waitFor(WAIT);
  await assert.rejects(request(url, 'GET', group), /UNKNOWN_GROUP/);
  await page.close();
});

test('a narrow page shows whole member ids, and the age of its data during an outage', async () => {
  await createTopic(url, 'calls', 2);
  const ids = ['vm-15812.example-40211', 'vm-15812.example-40212'];
  const members = ids.map((id) => new Member(url, 'narrow', id, ['calls']));
  for (const member of members) void member.run();
  await until(() => members.every((member) => member.owned[0]?.partitions.length === 1));
  const page = await browser.newPage({ viewport: { width: 375, height: 700 } });
  await page.goto(`${url}/#/groups/narrow`);
  for (const id of ids) {
    const cell = page.getByRole('table', { name: 'Members' }).getByRole('cell', { name: id });
    await cell.waitFor(WAIT);
    assert.ok(await cell.evaluate((td) => td.scrollWidth <= td.clientWidth), `${id} is cut off`);
  }

  await page.route(/\/v1\/groups\/narrow/, (route) =>
    route.fulfill({ status: 503, json: { detail: 'no quorum' } }),
  );
  await page.getByText('This page shows the state as of').waitFor(WAIT);
  // Ten minutes pass on the node's clock, which also stamps the last successful read.
  await page.route(/\/v1\/cluster$/, async (route) => {
    const response = await route.fetch();
    const date = new Date(Date.now() + 600_000).toUTCString();
    await route.fulfill({ response, headers: { ...response.headers(), date } });
  });
  const warning = /as of 1\d min ago\. The members may have lost their leases/;
  await page.getByText(warning).waitFor(WAIT);
  for (const member of members) member.stop();
  await page.unrouteAll({ behavior: 'ignoreErrors' });
  await page.close();
});

testKeys(() => [browser, url]);
testHistory(() => [browser, url]);
testOffsets(() => [browser, url]);
testLoad(() => [browser, url]);
testDialogs(() => [browser, url]);
testKafka(() => [browser, url]);
testOutages(() => browser);

test('1,000 groups and a group of 200 members need few elements', async () => {
  await createTopic(url, 'events', 1_000);
  await createTopic(url, 'small', 1);
  const join = (group, member, topic) => new Member(url, group, member, [topic]).beat();
  await forEach(
    Array.from({ length: 1_000 }, (_, i) => `group-${i}`),
    (name) => join(name, 'w', 'small'),
  );
  // A busy machine delays heartbeats. The members must not count as silent then.
  await request(url, 'PATCH', '/v1/groups/large/config', {
    'consumer.heartbeat.interval.ms': 15_000,
    'consumer.session.timeout.ms': 120_000,
  });
  const members = Array.from(
    { length: 200 },
    (_, i) => new Member(url, 'large', `worker-${i}`, ['events']),
  );
  await forEach(members, (m) => m.beat());
  for (const m of members) void m.run(4_000);

  const page = await openPage(browser, url);
  const rows = page.getByRole('table', { name: 'Groups' }).getByRole('row');
  await page.getByText(/^Groups \(1,0\d\d\)$/).waitFor(WAIT);
  assert.ok((await rows.count()) < 100, 'only the rows on the screen exist');
  await page.keyboard.press('End');
  await page.getByRole('link', { name: 'group-999', exact: true }).waitFor(WAIT);
  await page.keyboard.press('/');
  await page.keyboard.type('LARGE');
  await page.keyboard.press('Enter');
  await page.getByRole('heading', { name: 'large' }).waitFor(WAIT);
  await page.getByText('All 1,000 partitions have an owner.').first().waitFor(WAIT);
  await page.getByRole('button', { name: 'Show all 200' }).click();
  assert.ok((await page.locator('*').count()) < 2_500, 'only the rows on the screen exist');
  for (const m of members) m.stop();
  await assertNoProblems(page);
  await page.close();
});

test('a large group is reloaded less often, and the page says so', async () => {
  const keys = Array.from({ length: 2_000 }, (_, n) => String(n).padEnd(200, 'x'));
  await request(url, 'PUT', '/v1/groups/wide/keys', { keys });
  const ann = new Member(url, 'wide', 'ann', [], { joinsWith: { keys: true } });
  void ann.run(200);
  await until(() => ann.owned[0]?.partitions.length === keys.length);
  const page = await openPage(browser, `${url}/#/topics`);
  const reads = [];
  page.on('request', (r) => r.url().endsWith('/v1/groups/wide') && reads.push(performance.now()));
  await page.goto(`${url}/#/groups/wide`);
  await page.getByText(/so it reloads only every [\d.]+ s/).waitFor(WAIT);
  // A busy node may have refused earlier reads, which the page repeats without the pause.
  const next = reads.length;
  await until(() => reads.length > next);
  const pauseMs = reads[next] - reads[next - 1];
  assert.ok(pauseMs > 4_000, `reloaded after ${pauseMs} ms`);
  ann.stop();
  await page.close();
});

test('the page says whether a zone can fail', async () => {
  const page = await openPage(browser, `${url}/#/topics`);
  await page.route('**/v1/events*', (route) => route.abort());
  const advice = 'Requests would fail without zone <b>.';
  for (const [fields, answer] of [
    [{ zone_can_fail: true }, 'Yes.'],
    [{ zone_can_fail: false, zone_advice: advice }, 'No.'],
    [{ zone_can_fail: null, zone_advice: advice }, 'Unknown.'],
  ]) {
    const view = { ...(await request(url, 'GET', '/v1/cluster')), ...fields };
    view.nodes[0].zone = 'east';
    await page.route('**/v1/cluster', (route) => route.fulfill({ json: view }));
    await page.goto(`${url}/#/nodes`);
    await page.reload();
    await page.getByRole('heading', { name: `Can a zone fail? ${answer}` }).waitFor(WAIT);
    await page.getByRole('cell', { name: 'east' }).waitFor(WAIT);
    if (fields.zone_advice) await page.getByText(advice).waitFor(WAIT);
  }
  await page.close();
});

test('a node that stops is named, and the page continues with another', async () => {
  const page = await openPage(browser, `${url}/#/nodes`);
  await page.getByRole('heading', { name: 'Can another node fail? Yes.' }).waitFor(WAIT);
  const resources = page.getByRole('table', { name: 'Resources' });
  await resources.getByRole('row', { name: /^3 \d.* .iB of .* .iB of .* in sync$/ }).waitFor(WAIT);
  const [first, third] = [cluster.pid(1), cluster.pid(3)];
  process.kill(third, 'SIGSTOP');
  try {
    await page.getByRole('heading', { name: 'Can another node fail? No.' }).waitFor(WAIT);
    await page
      .getByRole('row', { name: /^3 not responding/ })
      .getByRole('button', { name: 'Replace' })
      .click();
    await page.getByRole('dialog').getByText('baton node replace 3 HOST:PORT').waitFor();
    await assertNoProblems(page);
    await page.keyboard.press('Escape');
  } finally {
    process.kill(third, 'SIGCONT');
  }
  await page.getByRole('heading', { name: 'Can another node fail? Yes.' }).waitFor(WAIT);
  await assertNoProblems(page);

  // Now the node that serves the page.
  await page.goto(`${url}/#/groups/demo`);
  await page.getByRole('heading', { name: 'demo' }).waitFor(WAIT);
  process.kill(first, 'SIGSTOP');
  try {
    const notice = /^Node 1 stopped responding. This page now uses node [23]\.$/;
    await page.getByRole('status').getByText(notice).waitFor(WAIT);
    await page.getByRole('heading', { name: 'demo' }).waitFor(WAIT);
    await page.getByRole('link', { name: 'Nodes', exact: true }).click();
    await page.getByRole('heading', { name: /^Nodes, as node [23] sees them$/ }).waitFor(WAIT);
    await page.getByRole('row', { name: /^1 not responding/ }).waitFor(WAIT);
  } finally {
    process.kill(first, 'SIGCONT');
  }
  await page.close();
});
