// Numbers, times and names as text. Durations look like those of the `baton` command.
import type { TopicPartitions } from './types.ts';

const number = new Intl.NumberFormat('en');
/** JavaScript rounds offsets above 2^53. */
export const formatNumber = (n: number) =>
  (n > Number.MAX_SAFE_INTEGER ? 'about ' : '') + number.format(n);

/** `1 member`, `2 members`. */
export const count = (n: number, noun: string) => `${formatNumber(n)} ${noun}${n === 1 ? '' : 's'}`;

/** For example `4 ms`, `2.5 s`, `45 s`, `3 min`, `5 h`, `12 d`. */
export function duration(ms: number): string {
  if (ms < 1_000) return `${Math.max(0, Math.round(ms))} ms`;
  if (ms < 10_000) return `${(ms / 1_000).toFixed(1)} s`;
  if (ms < 120_000) return `${Math.floor(ms / 1_000)} s`;
  if (ms < 7_200_000) return `${Math.floor(ms / 60_000)} min`;
  if (ms < 172_800_000) return `${Math.floor(ms / 3_600_000)} h`;
  return `${Math.floor(ms / 86_400_000)} d`;
}

/** For a time that a page shows again each second. */
export const ago = (ms: number) =>
  ms < 1_000 ? 'now' : `${ms < 120_000 ? `${Math.floor(ms / 1_000)} s` : duration(ms)} ago`;

/** Orders names as people do: `worker-2` before `worker-10`. */
export const byName = new Intl.Collator('en', { numeric: true }).compare;

/** How well a name matches a search: 2 if they are equal, 1 if only the case differs, or else 0. */
export const matchRank = (name: string, text: string) =>
  Number(name === text) + Number(name.toLowerCase() === text.toLowerCase());

const clock = new Intl.DateTimeFormat('en-GB', { timeStyle: 'short' });
const zone = new Intl.DateTimeFormat('en-GB', { timeStyle: 'long' });
const day = new Intl.DateTimeFormat('en-GB', { day: 'numeric', month: 'short' });
/** The local time with its zone, and with the date if it is not today. */
export const time = (ms: number) => withDate(ms, zone);
/** The same without seconds and zone, for an axis. */
export const shortTime = (ms: number) => withDate(ms, clock);

function withDate(ms: number, format: Intl.DateTimeFormat): string {
  const at = new Date(ms);
  const today = at.toDateString() === new Date().toDateString();
  return today ? format.format(at) : `${day.format(at)} ${format.format(at)}`;
}

/** For example `512 MiB`, `1.5 GiB`. */
export const bytes = (n: number) =>
  n < 2 ** 30 ? `${Math.floor(n / 2 ** 20)} MiB` : `${(n / 2 ** 30).toFixed(1)} GiB`;

/** Partition numbers as ranges: `0-3, 7`. */
export const ranges = (numbers: number[]) => listRanges(numbers).join(', ');

export function listRanges(numbers: number[]): string[] {
  const out: [number, number][] = [];
  for (const n of [...numbers].sort((a, b) => a - b)) {
    const last = out.at(-1);
    if (last && n === last[1] + 1) last[1] = n;
    else out.push([n, n]);
  }
  return out.map(([a, b]) => (a === b ? `${a}` : `${a}-${b}`));
}

export const countPartitions = (topics: TopicPartitions[]) =>
  topics.reduce((sum, t) => sum + t.partitions.length, 0);

/** The id of the subtopology that a topic stands for: its partitions are tasks of Kafka Streams. */
const subtopologyOf = (topic: string) => /^task\/(.*)$/s.exec(topic)?.[1];

/** The keys of a group are the partitions of this topic. Pages show their names instead. */
export const KEYS_TOPIC = '@keys';
export const isKeys = (t: { topic: string }) => t.topic === KEYS_TOPIC;
/** A list names at most so many keys. */
export const KEYS_LISTED = 10;

export const keyName = (key: string | undefined) => key || 'a removed key';

/** Identifies a partition, or a key. A key's number does not: it can get another name later. */
export const idOf = (p: { topic: string; partition: number | null; key?: string }) =>
  p.key ? `/${p.key}` : `${p.topic} ${p.partition}`;

/**
 * `orders 0-3, 7`, or for keys `acme, bolt and 5 more`. Tasks have the names that Kafka Streams
 * gives them: `1_0-3, 1_7`.
 */
export function nameOf({ topic, partitions, keys }: TopicPartitions): string {
  if (topic === KEYS_TOPIC) {
    const names = partitions.slice(0, KEYS_LISTED).map((_, i) => keyName(keys?.[i]));
    const more = partitions.length - names.length;
    return names.join(', ') + (more ? ` and ${formatNumber(more)} more` : '');
  }
  const id = subtopologyOf(topic);
  if (id === undefined) return `${topic} ${ranges(partitions)}`;
  return listRanges(partitions)
    .map((range) => `${id}_${range}`)
    .join(', ');
}

/** What partitions of these topics are called. */
export function nounOf(topics: { topic: string }[]) {
  if (topics.length > 0 && topics.every(isKeys)) return 'key';
  return topics.some((t) => subtopologyOf(t.topic) !== undefined) ? 'task' : 'partition';
}

/** `orders 0-3, 7; payments 2`. */
export const listPartitions = (topics: TopicPartitions[]) => topics.map(nameOf).join('; ');

/** A text of the command line for a page: quotation marks instead of backticks. */
export const plain = (text: string) => text.replace(/`([^`]*)`/g, '“$1”');

/** Groups partitions by topic. */
export function byTopic(
  partitions: { topic: string; partition: number; key?: string | undefined }[],
): TopicPartitions[] {
  return [...Map.groupBy(partitions, (p) => p.topic)].map(([topic, all]) => ({
    topic,
    partitions: all.map((p) => p.partition),
    ...(topic === KEYS_TOPIC && { keys: all.map((p) => p.key ?? '') }),
  }));
}

const STATES: Record<string, string> = {
  stable: 'stable',
  empty: 'no members',
  assigning: 'computing assignment',
  reconciling: 'moving partitions',
  preparing_rebalance: 'waiting for members',
  completing_rebalance: 'waiting for assignment',
  dead: 'deleted',
};
export const stateText = (state: string) => STATES[state] ?? state;

/** A command to suggest. A shell reads each name as one word, and `baton` not as an option. */
export function suggest(subcommand: string, ...names: string[]): string {
  const word = (name: string) =>
    /^[\w.,:/@+-]+$/.test(name) ? name : `'${name.replaceAll("'", "'\\''")}'`;
  const endOfOptions = names.some((name) => name.startsWith('-')) ? ' --' : '';
  return `baton ${subcommand}${endOfOptions} ${names.map(word).join(' ')}`;
}
