// How the machine names and orders partitions.

/** A longer reason, which a member gives about a partition, is cut off. */
export const REASON_CHARS = 200;

type Partition = [topic: string, partition: number, ...rest: unknown[]];

export function key(topic: string, partition: number): string {
  return `${topic}:${partition}`;
}

export function keyOf([topic, partition]: Partition): string {
  return key(topic, partition);
}

export function compare(a: Partition, b: Partition): number {
  if (a[0] !== b[0]) return a[0] < b[0] ? -1 : 1;
  return a[1] - b[1];
}
