package baton.client.internal;

import java.util.List;

/** Something that the driver of a {@link Machine} has to carry out. */
public record Effect(
    Kind kind, List<Grant> grants, List<Preparation> preparations, long at, String reason) {

  /** The permission to use a partition under a fencing token. Key and value can be null. */
  public record Grant(Partition partition, long token, String key, String value) {
    /** A grant without a value. */
    public Grant(Partition partition, long token, String key) {
      this(partition, token, key, null);
    }
  }

  /** A request to load a partition that the member at {@code from} may still own. */
  public record Preparation(
      Partition partition, long id, String key, String value, boolean standby, String from) {}

  /** What an effect asks for. */
  public enum Kind {
    /** The lease is valid until {@code at}. */
    LEASE,
    /** The partitions may be used from now on. */
    GRANT,
    /** Ask the program to stop the partitions, then call {@code finished}. */
    REVOKE,
    /** The program has stopped the partitions, so their use ends now. */
    STOP,
    /** The use has ended at {@code at}. Call {@code finished} when the program has stopped. */
    LOSE,
    /** The use of the partitions ends at {@code at}, even if the lease is renewed. */
    CAP,
    /** A new incarnation has begun, perhaps with a new member id. */
    INCARNATION,
    /** The member is in the group. */
    JOINED,
    /** The cluster rejects the member with an error that a retry does not solve. */
    REFUSED,
    /** Load the partitions. A standby is named again when a move begins to wait for it. */
    PREPARE,
    /** The work of the next grant starts from these preparations. */
    USE,
    /** Cancel these preparations and drop their results. */
    DISCARD
  }

  static Effect of(Kind kind, List<Grant> grants, long at, String reason) {
    return new Effect(kind, grants, List.of(), at, reason);
  }

  static Effect of(Kind kind, List<Grant> grants) {
    return of(kind, grants, 0, null);
  }
}
