// The rebalances of a group with their causes.
import { useMemo, useState } from 'preact/hooks';
import { nodeTime } from '../api.ts';
import { byTopic, count, duration, formatNumber, listPartitions, nounOf, time } from '../format.ts';
import type { Episode } from '../ownership.ts';
import { cluster } from '../store.ts';
import type { Moved, Outage } from '../types.ts';

const SHOWN = 8;
const MORE = 50;
const CAUSES = 3;
/** The characters in a list of partitions. */
const NAMES_MAX = 500;
/** A node's start is computed from its uptime, which may be this old. */
const START_ERROR_MS = 5_000;

export const HISTORY_TRUNCATED = 'Earlier changes are unknown: Baton keeps only recent history.';

function effects(e: Episode, running: boolean): string {
  const noun = nounOf(e.records.flatMap((r) => [...r.moved, ...(r.planned ?? [])]));
  const planned = e.planned ? `${count(e.planned, noun)} to prepare` : '';
  if (planned && !e.moved && !e.cold) return planned;
  const [some, none] = e.isIncomplete ? ['at least ', 'unknown moves'] : ['', 'nothing moved'];
  const moved = e.moved ? `${some}${count(e.moved, noun)} moved` : none;
  const took = e.took ? ` in ${duration(e.took)}` : '';
  const done = moved + took + (e.done || !running ? '' : ' so far');
  return [done, planned, e.cold && count(e.cold, 'cold move')].filter(Boolean).join(', ');
}

interface Props {
  episodes: Episode[];
  running: boolean;
  isTruncated: boolean;
  outages: Outage[];
}

/** The outages that the node has seen, and its start if the group is older. */
function Outages({ outages, groupSince }: { outages: Outage[]; groupSince: number }) {
  const node = cluster.value?.nodes.find((n) => n.node_id === cluster.value?.node_id);
  const started = useMemo(() => nodeTime() - (node?.uptime_ms ?? Infinity), [node]);
  const periods = outages
    .filter((o) => (o.until_ms ?? Infinity) > groupSince)
    .map(({ from_ms, until_ms }) =>
      until_ms
        ? `at ${time(from_ms)} for ${duration(until_ms - from_ms)}`
        : `since ${time(from_ms)}`,
    );
  return (
    <>
      {periods.length > 0 && (
        <p>
          <strong class="alert">The cluster had no quorum</strong> {periods.reverse().join(', ')}.
        </p>
      )}
      {node && started > groupSince + START_ERROR_MS && (
        <p class="dim">
          Node {node.node_id} started around {time(started)}, and knows nothing about outages before
          then.
        </p>
      )}
    </>
  );
}

export function History({ episodes, running, isTruncated, outages }: Props) {
  const [shown, setShown] = useState(SHOWN);
  return (
    <section aria-labelledby="history">
      <h2 id="history">What happened</h2>
      <Outages outages={outages} groupSince={isTruncated ? 0 : (episodes.at(-1)?.at ?? 0)} />
      {episodes.length === 0 && <p class="dim">No change is recorded.</p>}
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
                  {e.stalled > 0 && ', '}
                  {e.stalled > 0 && (
                    <strong class="alert">
                      {formatNumber(e.stalled)} stalled for up to {duration(e.pause)}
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
      {isTruncated && episodes.length <= shown && <p class="dim">{HISTORY_TRUNCATED}</p>}
    </section>
  );
}

/** `2 partitions: orders 0-1`, or `2 keys: acme, bolt`. */
function movedText(moved: Moved[]): string {
  const names = listPartitions(byTopic(moved));
  const shown = names.length > NAMES_MAX ? `${names.slice(0, NAMES_MAX)} …` : names;
  return `${count(moved.length, nounOf(moved))}: ${shown}`;
}

function Steps({ episode }: { episode: Episode }) {
  return (
    <ul>
      {episode.records.slice(0, 200).map((r, i) => (
        <li key={i}>
          <time dateTime={new Date(r.at_ms).toISOString()}>+{duration(r.at_ms - episode.at)}</time>{' '}
          {r.cause}
          {r.moved.length > 0 && ` (${movedText(r.moved)})`}
          {r.kind === 'preparing' && !!r.planned?.length && ` (${movedText(r.planned)})`}
        </li>
      ))}
    </ul>
  );
}
