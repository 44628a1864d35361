package baton.client;

/** Works on one key or partition, in a thread of its own. */
@FunctionalInterface
public interface Handler {
  /**
   * Works until the partition must be released. Then {@link Guard#sleep} returns false, or the
   * thread is interrupted: after a {@link MemberOptions.Builder#setGracePeriod grace period} if it
   * calls its guard, and otherwise at once. The next owner starts when this method has returned,
   * so it must wait for any threads of its own.
   *
   * <p>If it returns earlier, the partition stays with this process without work. If it throws, it
   * is called again after 1 s, 2 s and so on up to {@link MemberOptions.Builder#setMaxBackoff
   * 10 s}, and another process gets the partition after {@link MemberOptions.Builder#setMaxFailures
   * several} failures.
   */
  void handle(Guard guard) throws Exception;
}
