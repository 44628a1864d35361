// What a member tells its operator.
import { inspect } from 'node:util';
import type { Grant } from './shared.js';

/** A line names at most so many keys and ranges of partitions. */
const RANGES_MAX = 20;

/** Receives one string for each event. Works with `console` and common logging libraries. */
export interface Logger {
  info(message: string): unknown;
  warn(message: string): unknown;
  error(message: string): unknown;
}

/** Leaves stdout to the program. */
const STDERR: Logger = {
  info: (message) => {
    console.error(message);
  },
  warn: (message) => {
    console.warn(message);
  },
  error: (message) => {
    console.error(message);
  },
};

/** @internal */
export class Log {
  readonly #batches = new Map<string, { level: keyof Logger; error: unknown; all: Grant[] }>();

  constructor(
    private readonly group: string,
    private readonly logger = STDERR,
  ) {}

  write(level: keyof Logger, text: string, error?: unknown): void {
    const trace = typeof error === 'object' ? inspect(error).split('\n') : [];
    const lines = [`baton: group ${this.group}: ${text}`, ...trace];
    const message = lines.map(printable).join('\n  ');
    try {
      this.logger[level](message);
    } catch (failure) {
      // A logger that fails must not stop the member.
      STDERR.error(`${message}\n  The logger failed: ${inspect(failure)}`);
    }
  }

  /** Partitions with the same text share one line, which `flush` writes. */
  collect(level: keyof Logger, granted: Grant, text: string, error?: unknown): void {
    const batch = this.#batches.get(text) ?? { level, error, all: [] };
    batch.all.push(granted);
    this.#batches.set(text, batch);
  }

  flush(): void {
    for (const [text, { level, error, all }] of this.#batches) {
      this.write(level, `${list(all)}: ${text}`, error);
    }
    this.#batches.clear();
  }
}

/** For example `acme, orders:0-3, orders:7`. @internal */
export function list(partitions: Grant[]): string {
  const keys = partitions.flatMap(([, , , key]) => key ?? []);
  const sorted = partitions
    .filter(([, , , key]) => key === undefined)
    .sort((a, b) => (a[0] === b[0] ? a[1] - b[1] : a[0] < b[0] ? -1 : 1));
  const ranges: { topic: string; first: number; last: number }[] = [];
  for (const [topic, partition] of sorted) {
    const range = ranges.at(-1);
    if (range?.topic === topic && partition <= range.last + 1) range.last = partition;
    else ranges.push({ topic, first: partition, last: partition });
  }
  const all = keys.concat(
    ranges.map(({ topic, first, last }) => `${topic}:${first}${last > first ? `-${last}` : ''}`),
  );
  const names = all.slice(0, RANGES_MAX);
  const noun = keys.length === 0 ? 'partitions' : sorted.length === 0 ? 'keys' : 'in all';
  if (all.length > RANGES_MAX) names.push(`... (${partitions.length} ${noun})`);
  return names.join(', ');
}

/** Without control characters, which could forge a log line or drive a terminal. @internal */
export function printable(text: string): string {
  return text.replace(/\p{Cc}/gu, ' ');
}

/** Quotes a name for a command that the user may copy. @internal */
export function shellWord(name: string): string {
  return /^[\w@%+=:,./-]+$/.test(name) ? name : `'${name.replaceAll("'", "'\\''")}'`;
}
