package baton.client;

/**
 * Loads the state of a partition while its present owner still works on it, so that the partition
 * moves without a gap. A member with such a handler works on, when it leaves, until its successors
 * are prepared.
 *
 * @param <S> the state of one partition
 */
public interface WarmHandler<S> {
  /** Loads a partition, and must not write to it. It is interrupted if that becomes needless. */
  S prepare(Upcoming upcoming) throws Exception;

  /**
   * Is like {@link Handler#handle}, and owns the state. That is stale by now: register the token,
   * catch up, then work. Each retry gets a new state.
   */
  void handle(Guard guard, S state) throws Exception;

  /** Is called once for each state that {@link #handle} does not get. Does nothing by default. */
  default void discard(S state) throws Exception {}
}
