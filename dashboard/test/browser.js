// The browser of the tests and the screenshots: Chromium of the system.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { chromium } from 'playwright-core';

const executablePath = process.env.CHROMIUM ?? '/usr/bin/chromium';

/** Only a failure waits this long. */
export const WAIT = { timeout: 60_000 };

/** A leader responds with 503 while a busy machine makes its lease lapse. The page retries. */
const RETRIED = /^Failed to load resource: the server responded with a status of 503 /;

const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

/** Without a sandbox, because containers often run as root; it opens only our own pages. */
export const startBrowser = () => chromium.launch({ executablePath, args: ['--no-sandbox'] });

/** Opens a page. `page.problems` collects errors of the console, which include policy violations. */
export async function openPage(browser, url, options = {}) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 900 }, ...options });
  page.problems = [];
  page.on('pageerror', (error) => page.problems.push(error.stack));
  page.on('console', (m) => {
    if (m.type() === 'error' && !RETRIED.test(m.text())) page.problems.push(m.text());
  });
  await page.goto(url);
  return page;
}

/** Fails if the page reported an error, or if it has a barrier for keyboards or screen readers. */
export async function assertNoProblems(page) {
  assert.deepEqual(page.problems, []);
  await page.evaluate(axe);
  const { violations } = await page.evaluate(() => globalThis.axe.run());
  const describe = (v) => `${v.help}: ${v.nodes.map((n) => n.html).join(', ')}`;
  assert.deepEqual(violations.map(describe), []);
}
