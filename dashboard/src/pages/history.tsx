// The rebalances of a group with their causes.
import { useState } from 'preact/hooks';
import {
  byTopic,
  count,
  duration,
  formatNumber,
  isKeys,
  listPartitions,
  nounOf,
  time,
} from '../format.ts';
import type { Episode } from '../ownership.ts';
import type { Moved } from '../types.ts';

const SHOWN = 8;
const MORE = 50;
const CAUSES = 3;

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
}

export function History({ episodes, running, isTruncated }: Props) {
  const [shown, setShown] = useState(SHOWN);
  return (
    <section aria-labelledby="history">
      <h2 id="history">What happened</h2>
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
