// One key: its state, owner, offset, load and history, and the buttons to suspend and resume it.
import type { ComponentChildren } from 'preact';
import { useEffect, useMemo, useRef, useState } from 'preact/hooks';
import { call, curl, groupPath, mayChangeKeys } from '../api.ts';
import { ago, duration, formatNumber, plain, time } from '../format.ts';
import { listChanges, needsAttention, stateOf, type KeyState } from '../keys.ts';
import { loadText, shareText } from '../load.ts';
import { buildLanes } from '../ownership.ts';
import { Announce, Command, Dialog, Pending, Source, useTitle } from '../parts.tsx';
import { useResource } from '../resource.ts';
import { detail, groupLink, isOld, now, refresh, shownTime, type GroupDetail } from '../store.ts';
import { Timeline } from '../timeline.tsx';
import type { CommittedOffset, GroupLoad, GroupView, KeyPage, KeyView } from '../types.ts';
import { HISTORY_TRUNCATED } from './history.tsx';
import { showsLoad } from './load.tsx';

const POLL_MS = 2_000;
const CHANGES_SHOWN = 15;

const queryOf = (key: string) => `?key=${encodeURIComponent(key)}`;

interface Props {
  detail: GroupDetail;
  view: KeyView;
}

/** Why the key is in its state, or what happens next. */
function explainState(g: GroupView, k: KeyView, state: KeyState): string {
  const hold = g.holds.find((h) => h.key === k.key);
  if (hold)
    return `${hold.member_id} was removed, but may use the key for up to ${duration(hold.remaining_ms)} more.`;
  if (state === 'suspending') return 'Its owner has not stopped yet.';
  if (state === 'suspended') return 'No worker gets it until it is resumed.';
  const stuck = g.stuck_because.find((s) => s.key === k.key);
  if (stuck) return `${plain(stuck.reason)}.`;
  if (state === 'loading') return 'Work starts when “prepare” returns.';
  if (k.member_id) return '';
  if (g.members.length === 0) return 'The group has no workers.';
  const pool = k.pool ?? 'default';
  if (Object.hasOwn(g.unserved_pools ?? {}, pool)) return `No worker serves the pool ${pool}.`;
  if (g.paused_for_ms != null) return 'Rebalancing is paused.';
  return g.unplaced ? 'Every worker is at its “max_partitions”.' : '';
}

function Status({ detail: { view: g }, view: k, state }: Props & { state: KeyState }) {
  const { stall, suspended: s } = k;
  const suspects = g.health?.suspects;
  const by = s?.until_ms ? `Baton until ${time(s.until_ms)}` : s?.by;
  const hasLength = stall && (state === 'failing' || state === 'loading');
  return (
    <div class={`key-status ${needsAttention(state) ? 'attention' : ''}`}>
      <Announce text={state} />
      <p>
        <strong>
          {state.charAt(0).toUpperCase() + state.slice(1)}
          {hasLength && ` for ${duration(stall.for_ms)}`}
          {s && ` since ${time(s.at_ms)}${by ? ` by ${by}` : ''}`}.
        </strong>{' '}
        {explainState(g, k, state)}
      </p>
      {s?.reason && <p>Reason: {s.reason}</p>}
      {stall?.error && (
        <p>
          Last error, on {stall.member_id}: <samp>{stall.error}</samp>
        </p>
      )}
      {suspects?.keys.includes(k.key) && (
        <p>
          It was on {suspects.strikes} of the {suspects.crashes} workers that crashed recently.
        </p>
      )}
    </div>
  );
}

function useLoadText({ detail: d, view: { key } }: Props): string {
  const path = showsLoad(d) ? groupPath(d.view.group, `/load${queryOf(key)}`) : null;
  const { data } = useResource<GroupLoad>(path, POLL_MS);
  if (!path || data?.unit === null) return 'not measured';
  const own = data?.largest.find((p) => p.key === key);
  if (!data || !own) return 'unknown';
  return `${loadText(own.load, data.unit)}, ${shareText(own.share)} of a worker’s share`;
}

function Facts({ detail: d, view: k }: Props) {
  const { group, members } = d.view;
  const path = k.offset === null ? null : groupPath(group, `/offsets${queryOf(k.key)}`);
  const commit = useResource<{ offsets: CommittedOffset[] }>(path, POLL_MS).data?.offsets[0];
  const age = commit ? `, committed ${ago(now.value - commit.committed_at_ms)}` : '';
  const upcoming = (standby: boolean) =>
    members
      .filter((m) => m.upcoming?.some((p) => p.key === k.key && p.standby === standby))
      .map((m) => m.member_id)
      .join(', ');
  const facts: Record<string, ComponentChildren> = {
    Value: k.value && (
      <>
        <samp>{k.value}</samp>
        {k.value_masked && ' (masked)'}
      </>
    ),
    Pool: k.pool,
    Owner: k.member_id ?? 'none',
    Host: members.find((m) => m.member_id === k.member_id)?.host,
    Address: k.address,
    'Next owner': upcoming(false),
    Standby: upcoming(true),
    Offset: k.offset === null ? 'none' : formatNumber(commit?.offset ?? k.offset) + age,
    Metadata: commit?.metadata,
    Weight: formatNumber(k.weight),
    Load: useLoadText({ detail: d, view: k }),
  };
  return (
    <dl class="key-facts">
      {Object.entries(facts).map(
        ([name, value]) =>
          value && (
            <div key={name}>
              <dt>{name}</dt>
              <dd>{value}</dd>
            </div>
          ),
      )}
    </dl>
  );
}

function Actions({ detail: d, view: { key, suspended } }: Props) {
  const { group } = d.view;
  const [open, setOpen] = useState<'suspend' | 'resume' | null>(null);
  const [reason, setReason] = useState('');
  const path = groupPath(group, '/keys');
  const body = open === 'suspend' ? { suspend: [key], reason } : { resume: [key] };
  const change = () => call('PATCH', path, body).then(refresh);
  const close = () => (setOpen(null), setReason(''));
  return (
    <div class="buttons">
      {/* Suspending a key that Baton has suspended keeps Baton from resuming it. */}
      {suspended?.until_ms !== null && (
        <button onClick={() => setOpen('suspend')}>Suspend …</button>
      )}
      {suspended && <button onClick={() => setOpen('resume')}>Resume …</button>}
      {open === 'suspend' && (
        <Dialog title={`Suspend ${key}?`} confirm="Suspend" action={change} onClose={close}>
          <p>
            Its owner is asked to stop, and no worker gets the key until you resume it. It keeps its
            offset and weight.
          </p>
          <label class="key-reason">
            Reason, for other operators
            <input
              value={reason}
              maxLength={249}
              onInput={(e) => setReason(e.currentTarget.value)}
            />
          </label>
          <Command text={curl(path, 'PATCH', body)} />
        </Dialog>
      )}
      {open === 'resume' && (
        <Dialog title={`Resume ${key}?`} confirm="Resume" action={change} onClose={close}>
          <p>
            A worker gets the key{d.view.paused_for_ms != null && ' after the group’s pause'}, with
            its committed offset.
          </p>
          <Command text={curl(path, 'PATCH', body)} />
        </Dialog>
      )}
    </div>
  );
}

function Changes({ detail: d, name }: { detail: GroupDetail; name: string }) {
  const changes = useMemo(() => listChanges(name, d.records), [d.records]);
  const [shown, setShown] = useState(CHANGES_SHOWN);
  return (
    <section aria-labelledby="history">
      <h2 id="history">What happened</h2>
      <ol class="key-history">
        {changes.slice(0, shown).map((c, i) => (
          <li key={i} class={c.isUnknown ? 'dim' : ''}>
            <time dateTime={new Date(c.at).toISOString()}>{time(c.at)}</time> <span>{c.text}</span>
          </li>
        ))}
      </ol>
      {changes.length === 0 && <p class="dim">No recorded change mentions this key.</p>}
      {changes.length > shown ? (
        <button onClick={() => setShown(Infinity)}>Show all {formatNumber(changes.length)}</button>
      ) : (
        d.isTruncated && <p class="dim">{HISTORY_TRUNCATED}</p>
      )}
    </section>
  );
}

export function KeyPage({ group, name }: { group: string; name: string }) {
  useTitle(`${name} – ${group}`);
  // The name is not in the path, where browsers and proxies rewrite dots and slashes.
  const path = groupPath(group, `/keys?limit=1&prefix=${encodeURIComponent(name)}`);
  const { data, error, reload } = useResource<KeyPage>(path, POLL_MS);
  const d = detail.value;
  useEffect(() => void (data && reload()), [d?.next]);
  const lanes = useMemo(
    () => (d ? buildLanes({ ...d, owners: d.owners.filter((o) => o.key === name) }) : []),
    [d],
  );
  // An open dialog outlasts failed reads, so that it keeps what was typed.
  const lastRead = useRef(data);
  lastRead.current = data ?? lastRead.current;
  if (!d || !lastRead.current) return <Pending title={name} error={error} />;
  const k = lastRead.current.items.find((k) => k.key === name);
  return (
    <>
      <section>
        <p class="dim">
          Key of <a href={groupLink(group)}>{group}</a>
        </p>
        <div class="title head">
          <h1>{name}</h1>
          {k && mayChangeKeys(group) && <Actions detail={d} view={k} />}
        </div>
        {!data || isOld.value ? (
          <p class="alert">The key’s current state is unknown. {!isOld.value && error}</p>
        ) : k ? (
          <>
            <Status detail={d} view={k} state={stateOf(lanes[0], k.stall, k.suspended)} />
            <Facts detail={d} view={k} />
          </>
        ) : (
          <p>The group has no such key. It was removed, or its name is spelled differently.</p>
        )}
      </section>
      {lanes.length > 0 && (
        <section aria-labelledby="owners">
          <h2 id="owners">Owners over time</h2>
          <Timeline
            detail={d}
            lanes={lanes}
            now={shownTime.value}
            label="The key’s owners, as listed below."
          />
        </section>
      )}
      <Changes detail={d} name={name} />
      <Source paths={[path, groupPath(group, `/history${queryOf(name)}`)]} />
    </>
  );
}
