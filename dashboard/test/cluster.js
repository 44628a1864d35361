// Starts real clusters and members for the browser tests and the screenshots.
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { launch, until } from '../../clients/typescript/test/testkit.js';

export { sleep, until };

/** URLs of clusters that were stopped. */
const stopped = new Set();

/** Starts three nodes. `stop` also stops their members. */
export async function startCluster(...options) {
  const cluster = await launch(...options);
  const urls = cluster.addresses.map((address) => `http://${address}`);
  const stop = () => {
    for (const url of urls) stopped.add(url);
    return cluster.stop();
  };
  return { ...cluster, urls, stop };
}

/** Retries while no leader answers, for example on a busy machine. */
export async function request(url, method, path, body) {
  const headers = { 'content-type': 'application/json' };
  let response, text;
  await until(async () => {
    response = await fetch(url + path, { method, headers, body: body && JSON.stringify(body) });
    text = await response.text();
    // Hundreds of members must not add to the load that caused this.
    if (response.status === 503) await sleep(500);
    return response.status !== 503;
  });
  if (!response.ok) throw new Error(`${method} ${path}: ${text}`);
  return text && JSON.parse(text);
}

export const createTopic = (url, topic, partitions) =>
  request(url, 'PUT', `/v1/topics/${topic}`, { partitions });

export const tenants = (length) => Array.from({ length }, (_, i) => `tenant-${i}`);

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
      ...(!join && { stalled: this.stalled }),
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
    while (this.running && !stopped.has(this.url)) {
      const state = await this.beat().then(
        (r) => r.member_state,
        () => 'stable',
      );
      await sleep(state === 'stable' ? intervalMs : 100);
    }
  }

  leave(query = '') {
    const proof = `incarnation=${this.incarnation}&assignment_revision=${this.revision}`;
    return request(
      this.url,
      'DELETE',
      `/v1/groups/${this.group}/members/${this.id}?${proof}${query}`,
    );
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
