// Gives every test a deadline: `node --import ./test/deadline.js --test`.
//
// `--test-timeout` cannot interrupt a synchronous loop, so a thread watches the tests. At the
// deadline it names the test, and kills the file's process with all its descendants.
import { readdirSync, readFileSync, writeSync } from 'node:fs';
import { afterEach, beforeEach } from 'node:test';
import { clearTimeout, setTimeout } from 'node:timers';
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads';

const SECONDS = Number(process.env.BATON_TEST_SECONDS ?? (process.env.BATON_SOAK ? 900 : 120));

/** A process can exit at any time, and only Linux has /proc. */
function attempt(action) {
  try {
    return action();
  } catch {
    return undefined;
  }
}

function killTree(root) {
  const parentOf = (pid) => /^PPid:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))[1];
  const pids = (attempt(() => readdirSync('/proc')) ?? []).map(Number).filter(Boolean);
  const parents = pids.map((pid) => Number(attempt(() => parentOf(pid))));
  const tree = [root];
  for (const parent of tree) tree.push(...pids.filter((_, i) => parents[i] === parent));
  for (const pid of tree.reverse()) attempt(() => process.kill(pid, 'SIGKILL'));
}

if (isMainThread) {
  const watchdog = new Worker(new URL(import.meta.url), { workerData: 'watchdog', execArgv: [] });
  watchdog.unref();
  const watch = (what) => watchdog.postMessage(`${what} in ${process.argv[1]}`);
  watch('the setup');
  beforeEach((t) => watch(`the test "${t.name}"`));
  afterEach((t) => watch(`the cleanup after "${t.name}"`));
} else if (workerData === 'watchdog') {
  let timer;
  parentPort.on('message', (what) => {
    clearTimeout(timer);
    timer = setTimeout(() => {
      attempt(() => writeSync(2, `timed out after ${SECONDS} s: ${what}\n`));
      killTree(process.pid);
    }, SECONDS * 1_000);
  });
}
