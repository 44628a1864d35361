package baton.client;

/**
 * Loads the state of a partition while its current owner still works on it, so that the partition
 * moves without a gap. During a shutdown, a member with such a handler keeps working until its
 * successors are prepared.
 *
 * @param <S> the state of one partition
 */
public interface WarmHandler<S> {
  /**
   * Loads a partition, and must not write to it. It is interrupted if the state is no longer
   * needed.
   */
  S prepare(Upcoming upcoming) throws Exception;

  /**
   * Like {@link Handler#handle}, and owns the state. The state may be stale by now: register the
   * token, catch up, then work. Each retry gets a new state.
   */
  void handle(Guard guard, S state) throws Exception;

  /** Called once for each state that {@link #handle} does not get. Does nothing by default. */
  default void discard(S state) throws Exception {}
}
