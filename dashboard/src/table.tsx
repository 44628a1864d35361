// A table that renders only the rows on the screen.
import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import { byName, formatNumber } from './format.ts';

export interface Column<T> {
  head: string;
  cell: (row: T) => ComponentChildren;
  /** Value to sort by; without it the column is not sortable. */
  sort?: (row: T) => string | number;
  /** The first click sorts the largest values first. */
  descending?: boolean;
  /** `number`: aligned to the right. `wide`: hidden on narrow screens. */
  class?: string;
}

interface Props<T> {
  label: string;
  columns: Column<T>[];
  rows: T[];
  rowKey: (row: T) => string;
  empty: string;
  /** Shows only this many rows until the user asks for all. */
  limit?: number;
  /** The head of the column that orders the rows at first. */
  sortedBy?: string | undefined;
}

const ROW_HEIGHT = 36;
/** Rows above and below the screen, so that scrolling shows no gaps. */
const MARGIN = 12;

const compare = (a: string | number, b: string | number) =>
  typeof a === 'number' && typeof b === 'number' ? a - b : byName(`${a}`, `${b}`);

export function Table<T>({ label, columns, rows, rowKey, empty, limit, sortedBy }: Props<T>) {
  const body = useRef<HTMLTableSectionElement>(null);
  const [first, setFirst] = useState(0);
  const firstOrder = (head?: string) => ({
    head,
    down: columns.some((c) => c.head === head && c.descending),
  });
  const [sorted, setSorted] = useState(firstOrder(sortedBy));
  const [showsAll, setShowsAll] = useState(false);
  const length = showsAll ? rows.length : Math.min(rows.length, limit ?? Infinity);
  const visible = Math.ceil(innerHeight / ROW_HEIGHT) + 2 * MARGIN;

  useLayoutEffect(() => {
    const measure = () => {
      const above = -(body.current?.getBoundingClientRect().top ?? 0) / ROW_HEIGHT;
      // In steps, so that most scroll events change nothing.
      const start = Math.floor((above - MARGIN / 2) / (MARGIN / 2)) * (MARGIN / 2);
      setFirst(Math.max(0, Math.min(start, length - visible)));
    };
    measure();
    addEventListener('scroll', measure, { passive: true });
    addEventListener('resize', measure);
    return () => {
      removeEventListener('scroll', measure);
      removeEventListener('resize', measure);
    };
  }, [length, visible]);

  const by = columns.find((c) => c.head === sorted.head)?.sort;
  const order = sorted.down ? -1 : 1;
  const ordered = useMemo(
    () => (by ? [...rows].sort((a, b) => order * compare(by(a), by(b))) : rows),
    [rows, by, order],
  );
  const all = ordered.slice(0, length);
  const shown = all.slice(first, first + visible);
  const below = all.length - first - shown.length;
  const space = (count: number) =>
    count > 0 && (
      <tr aria-hidden="true" class="space">
        <td colSpan={columns.length} style={{ height: `${count * ROW_HEIGHT}px` }} />
      </tr>
    );
  const sortBy = (head: string) => () =>
    setSorted(sorted.head === head ? { head, down: !sorted.down } : firstOrder(head));

  const table = (
    <table aria-label={label} aria-rowcount={all.length + 1}>
      <thead>
        <tr>
          {columns.map((c) => {
            const direction =
              sorted.head !== c.head ? undefined : sorted.down ? 'descending' : 'ascending';
            return (
              <th
                key={c.head}
                scope="col"
                class={c.class}
                {...(direction && { 'aria-sort': direction })}
              >
                {c.sort ? <button onClick={sortBy(c.head)}>{c.head}</button> : c.head}
              </th>
            );
          })}
        </tr>
      </thead>
      <tbody ref={body}>
        {space(first)}
        {shown.map((row, i) => (
          <tr key={rowKey(row)} aria-rowindex={first + i + 2}>
            {columns.map((c) => (
              <td key={c.head} class={c.class}>
                {c.cell(row)}
              </td>
            ))}
          </tr>
        ))}
        {space(below)}
        {all.length === 0 && (
          <tr>
            <td colSpan={columns.length} class="dim">
              {empty}
            </td>
          </tr>
        )}
      </tbody>
    </table>
  );
  return (
    <>
      {table}
      {length < rows.length && (
        <button class="more" onClick={() => setShowsAll(true)}>
          Show all {formatNumber(rows.length)}
        </button>
      )}
    </>
  );
}
