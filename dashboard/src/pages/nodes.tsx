// The nodes of the cluster: whether another one can fail, and how to replace one.
import { mayChangeCluster } from '../api.ts';
import { clockText, hasWrongClock, spareNodes } from '../cluster.ts';
import { bytes, count, duration, formatNumber, time } from '../format.ts';
import { Announce, Command, Dialog, Source, useTitle } from '../parts.tsx';
import { cluster, dialogSignal, isClusterOld } from '../store.ts';
import { Table, type Column } from '../table.tsx';
import type { ClusterView, NodeView, ShardView, Usage } from '../types.ts';

const replaced = dialogSignal<NodeView>();

function Replace({ node, view }: { node: NodeView; view: ClusterView }) {
  const other = view.nodes.find((n) => n.alive && n.http && n.node_id !== node.node_id);
  const server = (location.protocol === 'https:' ? 'https://' : '') + (other?.http ?? 'HOST:PORT');
  return (
    <Dialog title={`Replace node ${node.node_id}`} onClose={() => (replaced.value = null)}>
      <p>
        Do this only if node {node.node_id} has lost its machine or disk. If it merely stopped,
        restart it: it keeps its data.
      </p>
      <ol>
        <li>
          On any machine, with the address at which the other nodes will reach the new one:
          <Command text={`baton node replace ${node.node_id} HOST:PORT --servers ${server}`} />
        </li>
        <li>The command prints the line that starts the new node. Run it on the new machine.</li>
        <li>
          Wait for the first command to finish, which it does when the new node hosts its shards:
          <Command text={`baton cluster --servers ${server}`} />
        </li>
      </ol>
      <p>
        Never start node {node.node_id} again afterwards. Workers keep running, but update their
        address lists if the new node has another address.
      </p>
    </Dialog>
  );
}

function spareText(view: ClusterView): { answer: string; text: string } {
  if (isClusterOld.value) {
    return { answer: 'Unknown.', text: 'The tables below show the last known state.' };
  }
  const spare = spareNodes(view);
  const dead = view.nodes.filter((n) => !n.alive).map((n) => n.node_id);
  const names = dead.length
    ? `node${dead.length > 1 ? 's' : ''} ${dead.join(' and ')}`
    : 'more nodes';
  if (spare < 0) {
    return {
      answer: 'No.',
      text: `There is no quorum, so requests fail. Start ${names}, or repair the network between the nodes.`,
    };
  }
  if (spare > 0)
    return {
      answer: 'Yes.',
      text: `${count(spare, 'more node')} can fail, and every group is still served.`,
    };
  if (dead.length) return { answer: 'No.', text: `Start ${names}, or replace any lost node.` };
  return {
    answer: 'No.',
    text:
      view.nodes.length < 3
        ? 'The cluster has too few nodes: it takes three to tolerate a failure.'
        : 'Some shards are not fully replicated yet. This page updates when they are.',
  };
}

function ZoneTolerance({ view }: { view: ClusterView }) {
  const canFail = view.zone_can_fail ?? null;
  if (isClusterOld.value || (canFail === null && !view.zone_advice)) return null;
  return (
    <section class={canFail === false ? 'attention' : ''}>
      <h2>Can a zone fail? {canFail === null ? 'Unknown.' : canFail ? 'Yes.' : 'No.'}</h2>
      <p>{view.zone_advice ?? 'Any one zone can fail, and every group is still served.'}</p>
    </section>
  );
}

function state(n: NodeView): string {
  if (isClusterOld.value) return 'unknown';
  if (!n.alive) return 'not responding';
  if (n.divergence) return 'diverged';
  if (n.principals_differ) return 'principals differ';
  if (n.sickness) return 'sick';
  return !n.voter ? 'joining' : n.draining ? 'draining' : 'ok';
}

function nodeColumns(view: ClusterView): Column<NodeView>[] {
  const leads = (n: NodeView) => view.shards.filter((s) => s.leader === n.node_id).length;
  const columns: Column<NodeView>[] = [
    { head: 'Node', cell: (n) => n.node_id, class: 'number first' },
    {
      head: 'State',
      cell: (n) => (
        <span
          class={n.alive && !n.principals_differ && !n.divergence && !n.sickness ? '' : 'alert'}
          title={n.sickness}
        >
          {state(n)}
        </span>
      ),
    },
    {
      head: 'Address',
      cell: (n) =>
        n.http && n.alive ? (
          <a href={`${location.protocol}//${n.http}/#/nodes`}>{n.http}</a>
        ) : (
          (n.http ?? '–')
        ),
      class: 'wide',
    },
    { head: 'Peer address', cell: (n) => n.peer, class: 'wide' },
    { head: 'Leads', cell: (n) => count(leads(n), 'shard'), class: 'number wide' },
  ];
  if (view.nodes.some((n) => n.zone)) {
    columns.push({ head: 'Zone', cell: (n) => n.zone ?? '–' });
  }
  if (view.nodes.some((n) => n.version)) {
    columns.push({ head: 'Version', cell: (n) => n.version ?? '–', class: 'wide' });
  }
  if (!mayChangeCluster()) return columns;
  columns.push({
    head: 'Actions',
    cell: (n) => <button onClick={() => (replaced.value = n)}>Replace …</button>,
    class: 'number',
  });
  return columns;
}

const RESOURCE_COLUMNS: Column<NodeView>[] = [
  { head: 'Node', cell: (n) => n.node_id, class: 'number first' },
  { head: 'Uptime', cell: (n) => (n.uptime_ms == null ? '–' : duration(n.uptime_ms)) },
  {
    head: 'Free disk',
    cell: (n) => <Share of={n.disk} part={(disk) => disk.total_bytes - disk.used_bytes} />,
    class: 'number',
  },
  {
    head: 'Memory',
    cell: (n) => <Share of={n.memory} part={(memory) => memory.used_bytes} />,
    class: 'number',
  },
  {
    head: 'Clock',
    cell: (n) => (
      <span class={hasWrongClock(n) ? 'alert' : ''}>
        {n.clock_offset_ms == null ? '–' : clockText(n.clock_offset_ms)}
      </span>
    ),
    class: 'number',
  },
];

function Share({ of, part }: { of: Usage | null | undefined; part: (usage: Usage) => number }) {
  if (!of) return <>–</>;
  return (
    <>
      {bytes(part(of))} <span class="dim wide">of {bytes(of.total_bytes)}</span>
    </>
  );
}

const SHARD_COLUMNS: Column<ShardView & { name: string }>[] = [
  { head: 'Shard', cell: (s) => s.name },
  {
    head: 'Leader',
    cell: (s) =>
      s.quorum && s.leader ? (
        `node ${s.leader}`
      ) : (
        <span class="alert">{s.quorum ? 'none' : 'no quorum'}</span>
      ),
  },
  { head: 'Replicas on', cell: (s) => s.voters.join(', '), class: 'wide' },
  { head: 'Applied', cell: (s) => formatNumber(s.applied), class: 'number' },
  {
    head: 'Behind',
    cell: (s) =>
      s.stopped ? (
        <span class="alert">stopped: {s.stopped}</span>
      ) : (
        formatNumber(Math.max(0, s.last_log - s.applied))
      ),
    class: 'number',
  },
];

export function NodesPage() {
  useTitle('Nodes');
  const view = cluster.value;
  if (!view) return <p class="dim">Loading …</p>;
  const { answer, text } = spareText(view);
  const shards = [
    { ...view.meta, name: 'topics and settings' },
    ...view.shards.map((s) => ({ ...s, name: `${s.shard}` })),
  ];
  return (
    <>
      <section class={spareNodes(view) > 0 && !isClusterOld.value ? '' : 'attention'}>
        <Announce text={answer + text} />
        <h1>Can another node fail? {answer}</h1>
        <p>{text}</p>
        {view.next_feature_level && (
          <>
            <p>
              All nodes are upgraded. They can be rolled back until{' '}
              {time(view.next_feature_level.begins_at_ms)}. This ends that time now, and enables the
              new features:
            </p>
            <Command text="baton upgrade finish" />
          </>
        )}
      </section>
      <ZoneTolerance view={view} />
      <section>
        <h2>Nodes, as node {view.node_id} sees them</h2>
        <Table
          label="Nodes"
          columns={nodeColumns(view)}
          rows={view.nodes}
          rowKey={(n) => `${n.node_id}`}
          empty=""
        />
      </section>
      <section>
        <h2>Resources</h2>
        <Table
          label="Resources"
          columns={RESOURCE_COLUMNS}
          rows={view.nodes}
          rowKey={(n) => `${n.node_id}`}
          empty=""
        />
      </section>
      <section>
        <h2>Shards</h2>
        <p class="dim">
          Each group belongs to one shard. “Applied” and “behind” refer to node {view.node_id}.
        </p>
        <Table
          label="Shards"
          columns={SHARD_COLUMNS}
          rows={shards}
          rowKey={(s) => s.name}
          empty=""
        />
      </section>
      {replaced.value && <Replace node={replaced.value} view={view} />}
      <Source paths={['v1/cluster']} />
    </>
  );
}
