package baton.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;

/** Chooses the partition of a key as Kafka producers do. */
public enum Hash {
  /** The hash of the Java client, franz-go and kafkajs. */
  MURMUR2,
  /** The hash of librdkafka. */
  CRC32;

  /** Returns where a {@link Router} sends the key, in a topic with this many partitions. */
  public int partition(String key, int partitions) {
    byte[] data = key.getBytes(UTF_8);
    if (this == MURMUR2) {
      return (murmur2(data) & 0x7fffffff) % partitions;
    }
    var sum = new java.util.zip.CRC32();
    sum.update(data);
    return (int) (sum.getValue() % partitions);
  }

  private static int murmur2(byte[] data) {
    final int m = 0x5bd1e995;
    int hash = 0x9747b28c ^ data.length;
    ByteBuffer words = ByteBuffer.wrap(data).order(ByteOrder.LITTLE_ENDIAN);
    while (words.remaining() >= 4) {
      int word = words.getInt() * m;
      hash = hash * m ^ (word ^ word >>> 24) * m;
    }
    if (words.hasRemaining()) {
      for (int shift = 0; words.hasRemaining(); shift += 8) {
        hash ^= (words.get() & 0xff) << shift;
      }
      hash *= m;
    }
    hash = (hash ^ hash >>> 13) * m;
    return hash ^ hash >>> 15;
  }
}
