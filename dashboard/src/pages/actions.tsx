// Actions on a group. Each asks first and says what will happen.
import { useEffect, useState } from 'preact/hooks';
import { call, curl, describeFailure, groupPath, memberPath } from '../api.ts';
import {
  byTopic,
  count,
  countPartitions,
  duration,
  formatNumber,
  isKeys,
  listPartitions,
  nounOf,
} from '../format.ts';
import { partitionName, shareText } from '../load.ts';
import { Command, Dialog } from '../parts.tsx';
import { detail as shownGroup, dialogSignal, refresh, route, type GroupDetail } from '../store.ts';
import type { GroupView, LoadMove, MemberView, PlanResponse, SettingList } from '../types.ts';
import type { GroupOffsets } from './offsets.tsx';

export type Action =
  | { kind: keyof typeof MEMBER_ACTIONS; member: MemberView }
  | { kind: 'rebalance' | 'pause' | 'resume' | 'delete' };

export const action = dialogSignal<Action>();

export interface PlanRequest {
  without?: string[];
  partitions?: Record<string, number>;
  assignor?: string;
}

const MOVES_BY_LOAD_SHOWN = 12;

function moveByLoadText(m: LoadMove): string {
  const change = (member: string | null, before: number, after: number) =>
    `${member} (${shareText(before)} → ${shareText(after)})`;
  const from = change(m.moved.from, m.from_before, m.from_after);
  const to = change(m.moved.to, m.to_before, m.to_after);
  const gain = `${formatNumber(m.gain_percent)} % of the price${m.gain_percent < 100 ? ': not yet' : ''}`;
  return `${partitionName(m.moved)} (${shareText(m.size)}) from ${from} to ${to} gains ${gain}`;
}

function MovesByLoad({ moves }: { moves: LoadMove[] }) {
  const more = moves.length - MOVES_BY_LOAD_SHOWN;
  return (
    <>
      <p>Moves by load, in shares:</p>
      <ul class="moves">
        {moves.slice(0, MOVES_BY_LOAD_SHOWN).map((m, i) => (
          <li key={i}>{moveByLoadText(m)}</li>
        ))}
        {more > 0 && <li>and {formatNumber(more)} more</li>}
      </ul>
    </>
  );
}

/** Who would give and get how many partitions. */
export function Moves({ plan }: { plan: PlanResponse }) {
  const keys = listPartitions(byTopic(plan.moves.filter(isKeys)));
  const changes = new Map<string, number>();
  for (const m of plan.moves) {
    if (m.from) changes.set(m.from, (changes.get(m.from) ?? 0) - 1);
    if (m.to) changes.set(m.to, (changes.get(m.to) ?? 0) + 1);
  }
  const noun = nounOf(shownGroup.value?.owners ?? plan.moves);
  const sorted = [...changes].sort((a, b) => b[1] - a[1]);
  return (
    <>
      <p>
        <strong>
          {plan.moves.length} of {count(plan.partitions, noun)} would move.
        </strong>
        {keys && ` Keys that would move: ${keys}.`}
      </p>
      <ul class="moves">
        {sorted.slice(0, 12).map(([member, n]) => (
          <li key={member}>
            {member}:{' '}
            {n > 0
              ? `${count(n, noun)} more`
              : n < 0
                ? `${count(-n, noun)} fewer`
                : 'as many, but different ones'}
          </li>
        ))}
        {sorted.length > 12 && <li>and {sorted.length - 12} more members</li>}
      </ul>
      {plan.by_load && <MovesByLoad moves={plan.by_load} />}
    </>
  );
}

/** Asks the node what would move. */
function Preview({ group, request }: { group: string; request: PlanRequest }) {
  const [plan, setPlan] = useState<PlanResponse | string | null>(null);
  useEffect(() => {
    call<PlanResponse>('POST', groupPath(group, '/plan'), request).then(setPlan, (e) =>
      setPlan(describeFailure(e)),
    );
  }, []);
  if (typeof plan === 'string') return <p class="dim">No preview: {plan}</p>;
  return plan && <Moves plan={plan} />;
}

const MEMBER_ACTIONS = {
  remove: { name: 'Remove', method: 'DELETE', path: '?force=true' },
  drain: { name: 'Drain', method: 'POST', path: '/drain' },
  undrain: { name: 'Stop draining', method: 'DELETE', path: '/drain' },
};

function memberEffect(kind: keyof typeof MEMBER_ACTIONS, sessionMs: number, noun: string): string {
  if (kind === 'undrain') return `It gets its share of the ${noun}s again.`;
  if (kind === 'drain') {
    return `Its ${noun}s move to other members one at a time. The process keeps running without ${noun}s, and you can then stop it.`;
  }
  return `The process is not stopped. Its ${noun}s are stalled until it confirms that it has stopped, or for at most ${duration(sessionMs)}. Other members then get them. A process that is still running can rejoin.`;
}

function MemberDialog({
  detail,
  member,
  kind,
}: {
  detail: GroupDetail;
  member: MemberView;
  kind: keyof typeof MEMBER_ACTIONS;
}) {
  const [group, id] = [detail.view.group, member.member_id];
  const { name, method, path: end } = MEMBER_ACTIONS[kind];
  const path = memberPath(group, id, end);
  // It may still use what it was asked to release.
  const used = byTopic(
    [...member.assigned, ...member.pending_revocation].flatMap(({ topic, partitions, keys }) =>
      partitions.map((partition, i) => ({ topic, partition, key: keys?.[i] })),
    ),
  );
  const partitions = countPartitions(used);
  // A member keeps a longer session until it has learned of a shorter one.
  const ownSessionMs = member.since_heartbeat_ms + member.session_remaining_ms;
  const sessionMs = Math.max(detail.sessionMs, ownSessionMs);
  return (
    <Dialog
      title={`${name} ${id}?`}
      confirm={name}
      action={() => call(method, path).then(refresh)}
      onClose={() => (action.value = null)}
    >
      <p>
        {partitions === 0
          ? `It has no ${nounOf(detail.owners)}s.`
          : `It has ${count(partitions, nounOf(used))}: ${listPartitions(used)}.`}
      </p>
      <p>{memberEffect(kind, sessionMs, nounOf(detail.owners))}</p>
      {kind !== 'undrain' && <Preview group={group} request={{ without: [id] }} />}
      <Command text={curl(path, method)} />
    </Dialog>
  );
}

const PAUSE_MS = [300_000, 900_000, 3_600_000];

function GroupDialog({
  detail,
  kind,
}: {
  detail: GroupDetail;
  kind: 'rebalance' | 'pause' | 'resume';
}) {
  const group = detail.view.group;
  const [pauseMs, setPauseMs] = useState(PAUSE_MS[1]!);
  const path = groupPath(group, `/${kind}`);
  const body = kind === 'pause' ? { for_ms: pauseMs } : undefined;
  const [title, confirm] = {
    rebalance: [`Rebalance ${group} now?`, 'Rebalance'],
    pause: [`Pause rebalancing for ${group}?`, 'Pause'],
    resume: [`Resume rebalancing for ${group}?`, 'Resume'],
  }[kind] as [string, string];
  return (
    <Dialog
      title={title}
      confirm={confirm}
      action={() => call('POST', path, body).then(refresh)}
      onClose={() => (action.value = null)}
    >
      {kind === 'pause' ? (
        <>
          <p>
            Members keep their partitions. A joining member replaces a member that left. Otherwise,
            a departed member’s partitions are stalled until the pause ends.
          </p>
          <label>
            {'Length '}
            <select value={pauseMs} onChange={(e) => setPauseMs(Number(e.currentTarget.value))}>
              {PAUSE_MS.map((ms) => (
                <option key={ms} value={ms}>
                  {duration(ms)}
                </option>
              ))}
            </select>
          </label>
        </>
      ) : (
        <>
          <p>
            {detail.view.type === 'classic'
              ? 'All members stop and rejoin. Every partition is stalled in the meantime.'
              : 'The assignment is recomputed. Only partitions that change owner pause briefly.'}
          </p>
          <Preview group={group} request={{}} />
        </>
      )}
      <Command text={curl(path, 'POST', body)} />
    </Dialog>
  );
}

function DeleteDialog({ view, offsets }: { view: GroupView; offsets: GroupOffsets }) {
  const { group } = view;
  const keys = view.keys ? count(view.keys, 'key') : null;
  const path = groupPath(group, keys ? '?keys=true' : '');
  const remove = async () => {
    const { settings } = await call<SettingList>('GET', groupPath(group, '/settings'));
    await call('DELETE', path);
    // A long session timeout would otherwise delay every later restore.
    const resets = settings.filter((s) => s.value !== null).map((s) => [s.name, null]);
    if (resets.length > 0)
      await call('PATCH', groupPath(group, '/config'), Object.fromEntries(resets));
    if (route.value.group === group) location.hash = '#/';
  };
  const stored = offsets.stored ? count(offsets.stored.length, 'committed offset') : 'offsets';
  return (
    <Dialog
      title={`Delete ${group}?`}
      confirm={keys ? `Delete with ${keys}` : 'Delete'}
      action={remove}
      onClose={() => (action.value = null)}
    >
      {offsets.kafka ? (
        <p>
          Baton deletes the group, its settings and its history. Its committed offsets stay in
          Kafka, so consumers that join later resume there. To delete them too, run{' '}
          <code>kafka-consumer-groups --delete</code> instead.
        </p>
      ) : (
        <p>
          Baton deletes the group, its settings, its history and its {stored}. This cannot be
          undone.
        </p>
      )}
      {keys && (
        <p>
          <strong>It also deletes the group’s {keys}, with their weights.</strong> Workers get no
          keys until you add the keys again.
        </p>
      )}
      <Command text={curl(path, 'DELETE')} />
    </Dialog>
  );
}

export function ActionDialog({ detail, offsets }: { detail: GroupDetail; offsets: GroupOffsets }) {
  const a = action.value;
  if (!a) return null;
  if (a.kind === 'delete') return <DeleteDialog view={detail.view} offsets={offsets} />;
  if (!('member' in a)) return <GroupDialog detail={detail} kind={a.kind} />;
  const member = detail.view.members.find((m) => m.member_id === a.member.member_id);
  const departed = { ...a.member, assigned: [], pending_revocation: [] };
  return <MemberDialog detail={detail} member={member ?? departed} kind={a.kind} />;
}
