package baton.client;

import java.util.Optional;

/** A key or partition that this process prepares. It does not permit using the partition. */
public final class Upcoming {
  final Place place;
  volatile boolean isStandby;
  volatile String source;

  Upcoming(Place place, boolean isStandby, String source) {
    this.place = place;
    this.isStandby = isStandby;
    this.source = source;
  }

  /** Returns the name of the key, or null for a partition of a topic. */
  public String key() {
    return place.key();
  }

  /** Returns the key's value, or null. The state is discarded if the value changes. */
  public String value() {
    return place.value();
  }

  /** Returns the topic of the partition, or "@keys". */
  public String topic() {
    return place.partition().topic();
  }

  /** Returns the number of the partition. */
  public int partition() {
    return place.partition().number();
  }

  /**
   * Returns true while no move is planned: this process gets the partition only if its owner
   * disappears.
   */
  public boolean isStandby() {
    return isStandby;
  }

  /** Returns the address of the process that works on the partition, to copy state from. */
  public Optional<String> source() {
    return Optional.ofNullable(source);
  }

  /** Returns the key, or topic:partition. */
  @Override
  public String toString() {
    return place.toString();
  }
}
