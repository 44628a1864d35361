// The rebalances of a group with their causes.
import { useState } from 'preact/hooks';
import { groupPath } from '../api.ts';
import { byTopic, count, duration, isKeys, listPartitions, nounOf, time } from '../format.ts';
import type { Episode } from '../ownership.ts';
import { useResource } from '../resource.ts';
import type { HistoryRecord, Moved } from '../types.ts';

const SHOWN = 8;
const MORE = 50;
const CAUSES = 3;
const POLL_MS = 3_000;

function effects(e: Episode, running: boolean): string {
  const noun = nounOf(e.records.flatMap((r) => [...r.moved, ...(r.planned ?? [])]));
  const planned = e.planned ? `${count(e.planned, noun)} to prepare` : '';
  if (planned && !e.moved && !e.cold) return planned;
  const moved = e.moved ? `${count(e.moved, noun)} moved` : 'nothing moved';
  const took = e.took ? ` in ${duration(e.took)}` : '';
  const done = moved + took + (e.done || !running ? '' : ' so far');
  return [done, planned, e.cold && count(e.cold, 'cold move')].filter(Boolean).join(', ');
}

interface Props {
  group: string;
  episodes: Episode[];
  running: boolean;
  hasKeys: boolean;
}

export function History({ group, episodes, running, hasKeys }: Props) {
  const [key, setKey] = useState('');
  return (
    <section aria-labelledby="history">
      <div class="title">
        <h2 id="history">What happened</h2>
        {(hasKeys || key) && (
          <input
            type="search"
            aria-label="History of a key"
            placeholder="Only this key (its full name)"
            value={key}
            onInput={(e) => setKey(e.currentTarget.value)}
          />
        )}
      </div>
      {key ? (
        <KeyHistory group={group} name={key} />
      ) : (
        <Episodes episodes={episodes} running={running} />
      )}
    </section>
  );
}

const moveText = ({ from, to }: Moved) =>
  from && to
    ? `moved from ${from} to ${to}`
    : to
      ? `granted to ${to}`
      : `no longer owned by ${from}`;

/** The changes of one key, the newest first. */
function KeyHistory({ group, name }: { group: string; name: string }) {
  const path = groupPath(group, `/history?${new URLSearchParams({ key: name })}`);
  const { data, error } = useResource<{ records: HistoryRecord[] }>(path, POLL_MS);
  if (!data) return <p class={error ? 'alert' : 'dim'}>{error ?? 'Loading …'}</p>;
  if (data.records.length === 0)
    return (
      <p class="dim">
        No change mentions this key. A large change lists only its first 1,000 keys.
      </p>
    );
  return (
    <ol class="key-history">
      {[...data.records].reverse().map((r, i) => {
        const moves = r.moved.filter((m) => m.key === name).map(moveText);
        if (r.kind === 'preparing') moves.push(`${r.member_id} starts preparing it`);
        return (
          <li key={i}>
            <time dateTime={new Date(r.at_ms).toISOString()}>{time(r.at_ms)}</time>{' '}
            {moves.length > 0 ? `${name}: ${moves.join(', ')}` : r.cause}
          </li>
        );
      })}
    </ol>
  );
}

function Episodes({ episodes, running }: Pick<Props, 'episodes' | 'running'>) {
  const [shown, setShown] = useState(SHOWN);
  return (
    <>
      {episodes.length === 0 && <p class="dim">No member has joined yet.</p>}
      <ol class="history">
        {episodes.slice(0, shown).map((e, i) => (
          <li key={`${e.at} ${e.records[0]!.revision}`}>
            <details>
              <summary>
                <time dateTime={new Date(e.at).toISOString()}>{time(e.at)}</time>
                <span>
                  {(e.causes.length ? e.causes : [e.records[0]!.cause]).slice(0, CAUSES).join('; ')}
                  {e.causes.length > CAUSES && `; and ${e.causes.length - CAUSES} more`}
                </span>
                <span class="dim">
                  {effects(e, running && i === 0)}
                  {e.stalled > 0 && (
                    <strong class="alert">
                      , {e.stalled} stalled for up to {duration(e.pause)}
                    </strong>
                  )}
                </span>
              </summary>
              <Steps episode={e} />
            </details>
          </li>
        ))}
      </ol>
      {episodes.length > shown && (
        <button onClick={() => setShown(shown + MORE)}>
          Show {Math.min(MORE, episodes.length - shown)} older
        </button>
      )}
    </>
  );
}

/** `2 partitions`, or `2 keys: acme, bolt`. */
function movedText(moved: Moved[]): string {
  const names = listPartitions(byTopic(moved.filter(isKeys)));
  return count(moved.length, nounOf(moved)) + (names && `: ${names}`);
}

function Steps({ episode }: { episode: Episode }) {
  return (
    <ul>
      {episode.records.slice(0, 200).map((r, i) => (
        <li key={i}>
          <time dateTime={new Date(r.at_ms).toISOString()}>+{duration(r.at_ms - episode.at)}</time>{' '}
          {r.cause}
          {r.moved.length > 0 && ` (${movedText(r.moved)})`}
          {r.kind === 'preparing' && r.planned?.some(isKeys) && ` (${movedText(r.planned)})`}
        </li>
      ))}
    </ul>
  );
}
