// Conclusions from the state of the cluster.
import { duration } from './format.ts';
import type { ClusterView, NodeView } from './types.ts';

const allShards = (c: ClusterView) => [c.meta, ...c.shards];

/** How many more nodes can fail before a shard loses its quorum. Negative: one has lost it. */
export function spareNodes(c: ClusterView): number {
  return allShards(c).every((s) => s.quorum) ? (c.spare_nodes ?? 0) : -1;
}

export function clusterSummary(c: ClusterView) {
  const alive = c.nodes.filter((n) => n.alive).length;
  const lost = spareNodes(c) < 0;
  return {
    healthy: alive === c.nodes.length && !lost,
    text: `${alive} of ${c.nodes.length} nodes answer${lost ? ', NO QUORUM' : ''}`,
  };
}

/** The same limit as in the alert BatonClockWrong. */
export const hasWrongClock = (n: NodeView) => Math.abs(n.clock_offset_ms ?? 0) > 5_000;

export const clockText = (ms: number) =>
  Math.abs(ms) < 1_000 ? 'in sync' : `${duration(Math.abs(ms))} ${ms > 0 ? 'ahead' : 'behind'}`;

export interface Attention {
  subject: string;
  text: string;
  link: string;
}

/** What is wrong with the cluster, the worst first. */
export function clusterProblems(c: ClusterView): Attention[] {
  const found: Attention[] = [];
  const lost = allShards(c).filter((s) => !s.quorum).length;
  const add = (subject: string, text: string) => found.push({ subject, text, link: '#/nodes' });
  if (lost > 0) {
    add(
      'no quorum',
      `${lost} of ${c.shards.length + 1} shards cannot serve requests: start the dead nodes`,
    );
  }
  for (const n of c.nodes) {
    const more =
      spareNodes(c) > 0 ? 'another node can still fail' : 'NO other node can fail safely';
    if (!n.alive) add(`node ${n.node_id}`, lost > 0 ? 'not responding' : `not responding; ${more}`);
    if (n.sickness) add(`node ${n.node_id}`, `is sick: ${n.sickness}`);
    if (hasWrongClock(n)) add(`node ${n.node_id}`, `its clock is ${clockText(n.clock_offset_ms!)}`);
    if (n.divergence)
      add(`node ${n.node_id}`, `has diverged in ${n.divergence}: keep its data, see the runbook`);
    if (n.shedding_load)
      add(`node ${n.node_id}`, 'is shedding load: give it more CPU, or commit less often');
    if (n.principals_differ)
      add(`node ${n.node_id}`, 'its principals differ: give every node the same principals file');
    if (n.cluster_name && n.cluster_name !== c.name) {
      const remedy = 'set the same --cluster-name on every node';
      add(`node ${n.node_id}`, `calls the cluster “${n.cluster_name}”: ${remedy}`);
    }
  }
  for (const s of allShards(c)) {
    if (s.stopped)
      add(
        s === c.meta ? 'metadata' : `shard ${s.shard}`,
        `stopped on node ${c.node_id}: ${s.stopped}`,
      );
  }
  for (const p of c.problems ?? []) {
    const link = p.group === null ? '#/nodes' : `#/groups/${encodeURIComponent(p.group)}`;
    found.push({ subject: p.group ?? 'Kafka', text: p.text, link });
  }
  return found;
}
