// The rebalances of a group with their causes.
import { useState } from 'preact/hooks';
import { count, duration, nounOf, time } from '../format.ts';
import type { Episode } from '../ownership.ts';

const SHOWN = 8;
const MORE = 50;
const CAUSES = 3;

function effects(e: Episode, running: boolean): string {
  const noun = nounOf(e.records.flatMap((r) => r.moved));
  const moved = e.moved ? `${count(e.moved, noun)} moved` : 'nothing moved';
  const took = e.took ? ` in ${duration(e.took)}` : '';
  return moved + took + (e.done || !running ? '' : ' so far');
}

export function History({ episodes, running }: { episodes: Episode[]; running: boolean }) {
  const [shown, setShown] = useState(SHOWN);
  return (
    <section aria-labelledby="history">
      <h2 id="history">What happened</h2>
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
    </section>
  );
}

function Steps({ episode }: { episode: Episode }) {
  return (
    <ul>
      {episode.records.slice(0, 200).map((r, i) => (
        <li key={i}>
          <time dateTime={new Date(r.at_ms).toISOString()}>+{duration(r.at_ms - episode.at)}</time>{' '}
          {r.cause}
          {r.moved.length > 0 && ` (${count(r.moved.length, nounOf(r.moved))})`}
        </li>
      ))}
    </ul>
  );
}
