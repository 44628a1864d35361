// What all tests in JavaScript share, including the dashboard's. It imports no package.
import { execFileSync, spawn } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

const root = fileURLToPath(new URL('../../..', import.meta.url));
const built = resolve(root, process.env.CARGO_TARGET_DIR ?? 'target', 'debug/baton');

/** Why the tests with a server cannot run; false if they can. */
export const missing =
  !process.env.BATON && !existsSync(built) && 'they need a server: run `cargo build`, or set BATON';

// No test may use a server from an older commit.
if (!process.env.BATON && !missing) {
  execFileSync('cargo', ['build', '--quiet', '-p', 'baton-server'], { cwd: root });
}

/** Polls `condition` until it returns a truthy value, and returns that value. */
export async function until(condition, seconds = 60) {
  const end = performance.now() + seconds * 1_000;
  for (;;) {
    const result = await condition();
    if (result) return result;
    if (performance.now() > end) throw new Error(`timed out after ${seconds} s: ${condition}`);
    await sleep(50);
  }
}

// As in chaos-tests/testkit/src/ports.rs, a UDP socket on a block's first port is its lock.
const [PORTS_START, PORTS_END, BLOCK] = [10_000, 16_992, 16];

/** Reserves a port on loopback until this process exits. */
export const reservePort = () =>
  until(async () => {
    const port = PORTS_START + BLOCK * randomInt((PORTS_END - PORTS_START) / BLOCK);
    const [lock, probe] = [createSocket('udp4').unref(), createServer()];
    try {
      await once(lock.bind(port, '127.0.0.1'), 'listening');
      await once(probe.listen(port, '127.0.0.1'), 'listening');
      await once(probe.close(), 'close');
      return port;
    } catch {
      lock.close();
      return false;
    }
  });

/** Starts `baton dev`. Resolves to `{ addresses, pid(node), stop() }` when it is ready. */
export async function launch(...options) {
  const data = mkdtempSync(join(tmpdir(), 'baton-test-'));
  const args = ['dev', '--data', data, '--http-port', '0', ...options];
  const child = spawn(process.env.BATON || built, args);
  let [output, hasExited] = ['', false];
  const read = (text) => (output += text);
  child.stdout.on('data', read);
  child.stderr.on('data', read);
  child.on('error', read).on('close', () => (hasExited = true));
  const stop = async () => {
    child.kill();
    await until(() => hasExited).finally(() => child.kill('SIGKILL'));
    rmSync(data, { recursive: true, force: true });
  };
  const ready = () => /^ready http=(\S+).*\n/m.exec(output);
  await until(() => hasExited || ready()).catch(read);
  if (!ready()) {
    await stop();
    throw new Error(`the cluster does not start:\n${output}`);
  }
  // It changes with each restart.
  const pid = (node) =>
    Number([...output.matchAll(new RegExp(`node ${node} .*?pid (\\d+)`, 'g'))].at(-1)[1]);
  return { addresses: ready()[1].split(','), pid, stop };
}
