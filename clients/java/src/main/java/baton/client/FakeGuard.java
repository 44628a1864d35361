package baton.client;

import baton.client.internal.Machine;
import baton.client.internal.Partition;
import java.util.Optional;

/**
 * Lets a unit test call a handler without a server.
 *
 * <pre>{@code
 * FakeGuard fake = FakeGuard.ofKey("billing", "acme", 7);
 * fake.lose();
 * assertThrows(LostException.class, () -> sendInvoice(fake.guard()));
 * }</pre>
 */
public final class FakeGuard {
  private final Guard guard;
  private volatile CommittedOffset last;

  private FakeGuard(Place place, long token) {
    guard = new Guard(new Owner(), place, token);
  }

  /** Returns a fake for a key. */
  public static FakeGuard ofKey(String group, String key, long token) {
    return ofKey(group, key, null, token);
  }

  /** Returns a fake for a key with a value. */
  public static FakeGuard ofKey(String group, String key, String value, long token) {
    var partition = new Partition(Partition.KEYS, 0);
    return new FakeGuard(new Place(group, partition, Checks.name("a key", key), value), token);
  }

  /** Returns a fake for a partition of a topic. */
  public static FakeGuard ofPartition(String group, String topic, int partition, long token) {
    return new FakeGuard(new Place(group, new Partition(topic, partition), null, null), token);
  }

  /** Returns the guard. It is valid until {@link #lose}, and keeps its offset in memory. */
  public Guard guard() {
    return guard;
  }

  /** Returns the argument for {@link WarmHandler#prepare}. The source can be null. */
  public Upcoming upcoming(boolean isStandby, String source) {
    return new Upcoming(guard.place, isStandby, source);
  }

  /** Calls a handler in this thread, which {@link #revoke} and {@link #lose} then interrupt. */
  public void run(Handler handler) throws Exception {
    guard.interruption.enter();
    try {
      if (!guard.isActive()) {
        Thread.currentThread().interrupt();
      }
      handler.handle(guard);
    } finally {
      guard.interruption.exit();
    }
  }

  /** Asks the handler to return, without a grace period. The guard stays valid. */
  public void revoke() {
    guard.stop();
  }

  /** Invalidates the guard, as if another process had taken over. */
  public void lose() {
    guard.end = 0;
    guard.stop();
  }

  /** Returns the sum of the calls of {@link Guard#addLoad}. */
  public double load() {
    return guard.load.sum();
  }

  private final class Owner implements Guard.Owner {
    @Override
    public long deadline() {
      return Machine.NEVER;
    }

    @Override
    public void commit(Place place, long token, long value, String metadata, long end) {
      guard.check();
      if (value < 0) {
        throw new BatonException("INVALID_OFFSET", "an offset must not be negative");
      }
      last = new CommittedOffset(value, metadata);
    }

    @Override
    public Optional<CommittedOffset> committed(Place place, long end) {
      return Optional.ofNullable(last);
    }

    @Override
    public Log log() {
      return new Log(guard.place.group());
    }
  }
}
