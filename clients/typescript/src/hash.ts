// The partition that Kafka producers choose for a key.
import { crc32 } from 'node:zlib';

/** `murmur2` as in Java and kafkajs, `crc32` as in librdkafka. */
export type Hash = 'murmur2' | 'crc32';

/** The partition to which a `Router` sends the key, in a topic with this many partitions. */
export function partitionOf(key: string, partitions: number, hash: Hash = 'murmur2'): number {
  const bytes = Buffer.from(key);
  return (hash === 'crc32' ? crc32(bytes) : murmur2(bytes) & 0x7fffffff) % partitions;
}

function murmur2(bytes: Buffer): number {
  const M = 0x5bd1e995;
  const tail = bytes.length % 4;
  const end = bytes.length - tail;
  let hash = 0x9747b28c ^ bytes.length;
  for (let i = 0; i < end; i += 4) {
    const word = Math.imul(bytes.readInt32LE(i), M);
    hash = Math.imul(hash, M) ^ Math.imul(word ^ (word >>> 24), M);
  }
  if (tail > 0) hash = Math.imul(hash ^ bytes.readUIntLE(end, tail), M);
  hash = Math.imul(hash ^ (hash >>> 13), M);
  return hash ^ (hash >>> 15);
}
