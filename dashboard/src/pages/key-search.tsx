// The keys of all groups that match the first page's search.
import { useEffect, useState } from 'preact/hooks';
import { get } from '../api.ts';
import { matchRank } from '../format.ts';
import { KeyLink } from '../parts.tsx';
import { useResource } from '../resource.ts';
import { groupLink, keyLink } from '../store.ts';
import { Table, type Column } from '../table.tsx';
import type { FoundKey, KeySearchResponse, GroupSummary } from '../types.ts';

const LIMIT = 20;
const TYPING_MS = 200;
const POLL_MS = 30_000;

/** Null if there is nothing to search for. */
export const searchPath = (text: string) =>
  text ? `v1/keys?search=${encodeURIComponent(text)}&limit=${LIMIT}` : null;

/**
 * The page that Enter opens: an exact match first, then one in another case, then a partial one.
 * Among equal matches, a group comes before a key.
 */
export async function findBestLink(text: string, groups: GroupSummary[]) {
  if (groups.some((g) => g.group === text)) return groupLink(text);
  const path = searchPath(text);
  const keys = (path && (await get<KeySearchResponse>(path).catch(() => null))?.items) || [];
  const found = [
    ...groups.map((g) => ({ name: g.group, link: groupLink(g.group) })),
    ...keys.map((k) => ({ name: k.key, link: keyLink(k.group, k.key) })),
  ];
  return found.sort((a, b) => matchRank(b.name, text) - matchRank(a.name, text))[0]?.link;
}

const COLUMNS: Column<FoundKey>[] = [
  { head: 'Key', cell: (k) => <KeyLink group={k.group} name={k.key} /> },
  { head: 'Group', cell: (k) => <a href={groupLink(k.group)}>{k.group}</a> },
];

export function KeySearch({ path }: { path: string }) {
  const [settled, setSettled] = useState<string | null>(null);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(path), TYPING_MS);
    return () => clearTimeout(timer);
  }, [path]);
  const { data, error } = useResource<KeySearchResponse>(settled, POLL_MS);
  return (
    <section class="keys compact" aria-labelledby="keys">
      <h2 id="keys">Keys{data && ` (${data.more ? 'first ' : ''}${data.items.length})`}</h2>
      {data?.items.length ? (
        <Table
          label="Keys"
          columns={COLUMNS}
          rows={data.items}
          rowKey={(k) => keyLink(k.group, k.key)}
          empty=""
        />
      ) : (
        <p class={error ? 'alert' : 'dim'}>{error ?? (data ? 'No key matches.' : 'Searching …')}</p>
      )}
      {data?.more && <p class="dim">More keys match. Type more of the name.</p>}
    </section>
  );
}
