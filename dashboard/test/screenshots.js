// Takes pictures of each page, light and dark, on a desk and on a phone: `npm run screenshots`.
// They are written to `target/screenshots/`; those of `docs/images/` are replaced.
import { mkdirSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { openPage, startBrowser } from './browser.js';
import { Member, createTopic, request, sleep, startCluster, tenants } from './cluster.js';

const root = fileURLToPath(new URL('../../', import.meta.url));
const folder = `${root}target/screenshots`;
mkdirSync(folder, { recursive: true });

const VIEWS = {
  light: { colorScheme: 'light' },
  dark: { colorScheme: 'dark' },
  phone: { colorScheme: 'dark', viewport: { width: 390, height: 844 }, deviceScaleFactor: 2 },
};
const PAGES = {
  groups: '',
  demo: 'groups/demo',
  billing: 'groups/billing',
  keys: 'groups/tenants',
  key: 'groups/tenants/keys/acme',
  settings: 'groups/demo/settings',
  topics: 'topics',
  topic: 'topics/payments',
  nodes: 'nodes',
};
/** Pictures for the documents: page, view and height. */
const DOCUMENTS = [
  ['groups', 'light', 560],
  ['demo', 'light', 800],
  ['billing', 'dark', 620],
  ['key', 'light', 760],
];

/** WebP needs a third of the size of PNG. The browser encodes it. */
async function toWebp(png) {
  const page = await browser.newPage();
  const encoded = await page.evaluate(async (data) => {
    const bytes = Uint8Array.from(atob(data), (c) => c.charCodeAt(0));
    const image = await createImageBitmap(new Blob([bytes]));
    const canvas = new OffscreenCanvas(image.width, image.height);
    canvas.getContext('2d').drawImage(image, 0, 0);
    const blob = await canvas.convertToBlob({ type: 'image/webp', quality: 0.85 });
    return btoa(String.fromCharCode(...new Uint8Array(await blob.arrayBuffer())));
  }, png.toString('base64'));
  await page.close();
  return Buffer.from(encoded, 'base64');
}

const members = [];
async function run(url, group, names, topics, options) {
  for (const name of names) {
    const member = new Member(url, group, name, topics, options);
    await member.beat();
    void member.run();
    members.push(member);
  }
}

const [browser, cluster] = await Promise.all([
  startBrowser(),
  startCluster('--demo', '--cluster-name', 'staging'),
]);
const url = cluster.urls[0];
try {
  for (const [topic, partitions] of [
    ['payments', 12],
    ['invoices', 24],
    ['clicks', 200],
  ]) {
    await createTopic(url, topic, partitions);
  }
  await run(url, 'search-index', ['indexer-1', 'indexer-2', 'indexer-3'], ['clicks']);
  await run(url, 'invoice-mail', ['mail-a', 'mail-b'], ['invoices']);
  await run(url, 'billing', ['worker-7'], ['payments'], { confirms: false });
  const keys = ['acme', ...tenants((process.env.BATON_KEYS ?? 200) - 1)];
  await request(url, 'PUT', '/v1/groups/tenants/keys', { keys });
  await request(url, 'PUT', '/v1/groups/tenants/offsets', {
    offsets: [{ key: 'acme', offset: 4711 }],
  });
  await run(url, 'tenants', ['app-1', 'app-2'], [], { joinsWith: { keys: true } });
  await sleep(20_000);
  const error = 'UndefinedTable: relation "invoice" does not exist';
  for (const m of members.slice(-2)) m.stalled = [{ topic: '@keys', partitions: [0], error }];
  const workers = (await (await fetch(`${url}/v1/groups/demo`)).json()).members.map(
    (m) => m.member_id,
  );
  // A killed worker could be taken over too quickly for a pause to show.
  const pid = Number(workers.find((id) => id.startsWith('ben-')).split('-')[1]);
  process.kill(pid, 'SIGSTOP');
  await sleep(16_000);
  process.kill(pid, 'SIGKILL');
  // `worker-7` never confirms that it released partitions, so the others get none.
  await run(url, 'billing', ['worker-8', 'eve'], ['payments']);
  await sleep(8_000);
  for (const [view, options] of Object.entries(VIEWS)) {
    for (const [name, path] of Object.entries(PAGES)) {
      const page = await openPage(browser, `${url}/#/${path}`, options);
      await page.locator('footer').waitFor();
      await sleep(500);
      await page.screenshot({ path: `${folder}/${name}-${view}.png`, fullPage: true });
      const height = DOCUMENTS.find((d) => d[0] === name && d[1] === view)?.[2];
      if (height) {
        await page.setViewportSize({ width: 1080, height });
        await sleep(500);
        writeFileSync(
          `${root}docs/images/dashboard-${name}.webp`,
          await toWebp(await page.screenshot()),
        );
      }
      if (page.problems.length > 0) throw new Error(page.problems.join('\n'));
      await page.close();
    }
  }
  console.log(`pictures are in ${folder}`);
} finally {
  for (const m of members) m.stop();
  await browser.close();
  await cluster.stop();
}
