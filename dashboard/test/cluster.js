// Starts real clusters and members for the browser tests and the screenshots.
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const program =
  process.env.BATON ?? fileURLToPath(new URL('../../target/debug/baton', import.meta.url));

export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

const isFree = (port) =>
  new Promise((resolve) => {
    const server = createServer().once('error', () => resolve(false));
    server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)));
  });

/** Three free ports in a row, below those that the kernel gives to outgoing connections. */
async function freePorts() {
  for (;;) {
    const port = 12_000 + Math.floor(Math.random() * 4_000);
    if ((await isFree(port)) && (await isFree(port + 1)) && (await isFree(port + 2))) return port;
  }
}

/** Ports of clusters that were stopped. */
const stopped = new Set();

/** Starts `baton dev`; it ends with `stop`. */
export async function startCluster(...options) {
  const data = mkdtempSync(join(tmpdir(), 'baton-dashboard-'));
  const port = await freePorts();
  const child = spawn(program, ['dev', '--data', data, '--http-port', `${port}`, ...options]);
  const cluster = { output: '', urls: [0, 1, 2].map((i) => `http://127.0.0.1:${port + i}`) };
  const read = (text) => (cluster.output += text);
  child.stdout.on('data', read);
  child.stderr.on('data', read);
  const ended = new Promise((resolve) => child.once('close', resolve));
  cluster.stop = async () => {
    stopped.add(`${port}`);
    child.kill('SIGTERM');
    await ended;
    rmSync(data, { recursive: true, force: true });
  };
  /** The process of a node; it changes with each restart. */
  cluster.pid = (node) =>
    Number([...cluster.output.matchAll(new RegExp(`node ${node} .*?pid (\\d+)`, 'g'))].at(-1)[1]);
  for (let i = 0; !cluster.output.includes('ready http='); i++) {
    if (i > 600 || child.exitCode !== null)
      throw new Error(`the cluster does not start:\n${cluster.output}`);
    await sleep(100);
  }
  return cluster;
}

/** Retries while no leader answers, for example on a busy machine. */
export async function request(url, method, path, body, retries = 20) {
  const headers = { 'content-type': 'application/json' };
  const response = await fetch(url + path, { method, headers, body: body && JSON.stringify(body) });
  const text = await response.text();
  if (response.status === 503 && retries > 0) {
    await sleep(500);
    return request(url, method, path, body, retries - 1);
  }
  if (!response.ok) throw new Error(`${method} ${path}: ${text}`);
  return text && JSON.parse(text);
}

export const createTopic = (url, topic, partitions) =>
  request(url, 'PUT', `/v1/topics/${topic}`, { partitions });

/** A member that sends heartbeats. With `confirms: false` it never says that it released a partition. */
export class Member {
  constructor(url, group, id, topics, { confirms = true, joinsWith = {} } = {}) {
    Object.assign(this, { url, group, id, topics, confirms, joinsWith });
    this.incarnation = randomBytes(16).toString('hex');
    [this.epoch, this.revision, this.owned, this.running] = [0, 0, [], true];
  }

  async beat(waitMs = 0) {
    const path = `/v1/groups/${this.group}/members/${this.id}/heartbeat`;
    const join = this.epoch === 0;
    const response = await request(this.url, 'POST', path, {
      member_epoch: this.epoch,
      incarnation: this.incarnation,
      wait_ms: waitMs,
      ...(join && { subscribed_topics: this.topics, ...this.joinsWith }),
      ...((join || this.confirms) && { owned: this.owned, assignment_revision: this.revision }),
    });
    this.epoch = response.member_epoch;
    if (response.assignment) {
      this.revision = response.assignment_revision;
      const ids = (topic) => topic.partitions.map((p) => p.partition);
      this.owned = response.assignment.map((t) => ({ topic: t.topic, partitions: ids(t) }));
    }
    return response;
  }

  /** Sends heartbeats until the member or its cluster is stopped. */
  async run(intervalMs = 1_000) {
    while (this.running && !stopped.has(new URL(this.url).port)) {
      const state = await this.beat().then(
        (r) => r.member_state,
        () => 'stable',
      );
      await sleep(state === 'stable' ? intervalMs : 100);
    }
  }

  stop() {
    this.running = false;
  }
}

/** Runs `task` for each item, some at the same time. */
export async function forEach(items, task, parallel = 16) {
  const rest = [...items].reverse();
  const work = async () => {
    while (rest.length > 0) await task(rest.pop());
  };
  await Promise.all(Array.from({ length: parallel }, work));
}
