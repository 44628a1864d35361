package baton.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import baton.client.internal.Clock;
import baton.client.internal.Machine;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.DoubleAdder;

/**
 * The permission to use one key or partition, under one grant. It is thread-safe.
 *
 * <p>Call {@link #check} before every side effect. The token grows with each grant, so a store that
 * remembers the highest token can reject every previous owner.
 */
public final class Guard {
  private static final Duration OFFSET_TIMEOUT = Duration.ofSeconds(5);

  /** What stands behind a guard: a member, or a fake. */
  interface Owner {
    /** The end of the lease on the lease clock, or 0 without one. */
    long deadline();

    void commit(Place place, long token, long offset, String metadata, long end);

    Optional<CommittedOffset> committed(Place place, long end);

    Log log();
  }

  final Place place;
  final Owner owner;
  final Interruption interruption = new Interruption();
  final Admission admission = new Admission();
  final DoubleAdder load = new DoubleAdder();
  volatile boolean countsLoad;
  /** When the use ends even if the lease is renewed, on the lease clock. */
  volatile long end = Machine.NEVER;
  /** Final, even if a late renewal extends the lease: the handler may have quit. */
  volatile boolean hasExpired;
  /** Runs after {@link #hasExpired} is set, perhaps in several threads. It must not block. */
  volatile Runnable onExpiry = () -> {};
  volatile long progressed = Clock.now();
  /** The handler asks this guard whether to continue, so it may stop without an interrupt. */
  volatile boolean isConsulted;
  /** Set before {@link #isConsulted}. */
  volatile HandlerCode code;
  /** When the handler's current sleep ends. */
  volatile long wakesAt = Machine.NEVER;
  private final TimeSlices slices = new TimeSlices();
  private final long token;
  private final CountDownLatch stopped = new CountDownLatch(1);

  Guard(Owner owner, Place place, long token) {
    this.owner = owner;
    this.place = place;
    this.token = token;
  }

  /** Returns the name of the key, or null for a partition of a topic. */
  public String key() {
    return place.key();
  }

  /** Returns the key's value, or null. It is fixed for this grant: a change restarts the work. */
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

  /** Returns the fencing token of this grant, whether or not the grant is still valid. */
  public long token() {
    return token;
  }

  /** Returns the name of the key or partition in a fence, such as {@code billing/@acme}. */
  public String resource() {
    return place.resource();
  }

  /**
   * Returns the fencing token if this process may use the partition now. That includes the time in
   * which a handler finishes after it was asked to return.
   *
   * @throws LostException if the grant is lost; every later call throws too
   */
  public long check() {
    if (remaining().isZero()) {
      throw new LostException("this process no longer owns " + this);
    }
    return token;
  }

  /** Returns how long the grant stays valid without a further heartbeat; zero once it is lost. */
  public Duration remaining() {
    noteCall();
    return validity();
  }

  private Duration validity() {
    long left = nanosLeft();
    if (left == 0 && !hasExpired) {
      hasExpired = true;
      onExpiry.run();
    }
    return hasExpired ? Duration.ZERO : Duration.ofNanos(left);
  }

  /** Returns false once the handler must return. A release first waits for running requests. */
  public boolean isActive() {
    noteCall();
    return mayContinue();
  }

  /** {@link #isActive} for the library's own calls. */
  boolean mayContinue() {
    return stopped.getCount() > 0 && !validity().isZero();
  }

  /**
   * Waits, and returns false as soon as the handler must stop. The thread is then not interrupted,
   * so the handler can make blocking calls while it finishes.
   *
   * <p>A release stops the handler only after the last request, so a request must not loop on this.
   *
   * @throws InterruptedException if something else interrupts the thread
   */
  public boolean sleep(Duration duration) throws InterruptedException {
    noteCall();
    if (!isInHandler()) {
      return pause(duration);
    }
    wakesAt = Clock.after(duration);
    try {
      return pause(duration);
    } finally {
      wakesAt = Machine.NEVER;
      slices.noteSleep(duration);
    }
  }

  /** {@link #sleep} for the library's own calls. */
  boolean pause(Duration duration) throws InterruptedException {
    try {
      if (mayContinue()) {
        stopped.await(TimeUnit.NANOSECONDS.convert(duration), TimeUnit.NANOSECONDS);
      }
    } catch (InterruptedException e) {
      if (mayContinue()) {
        throw e;
      }
    }
    if (mayContinue()) {
      return true;
    }
    interruption.consume();
    return false;
  }

  /**
   * Makes the state available to {@linkplain Member#serve(String, Class) requests}. Call it from
   * the handler once the state is up to date. Another call replaces the state for later requests.
   *
   * <p>The state stays published until the handler fails or the release begins, even if the handler
   * returns earlier. A call has no effect during a release, or between a failure and the retry.
   */
  public void publish(Object state) {
    admission.publish(Objects.requireNonNull(state, "the published state must not be null"));
  }

  /** Reports that the work continues; see {@link MemberOptions.Builder#setProgressTimeout}. */
  public void progress() {
    progressed = Clock.now();
  }

  /**
   * Counts work on this partition for the assignor "load": bytes, rows or requests. From the first
   * call on, the member reports these counts instead of CPU time.
   */
  public void addLoad(double amount) {
    Checks.require(
        amount >= 0 && Double.isFinite(amount), "addLoad requires a finite, non-negative number");
    countsLoad = true;
    load.add(amount);
  }

  /**
   * Stores the handler's position. It is retried for 5 s, and an interruption does not cancel it.
   *
   * @throws LostException if another process owns the partition
   * @throws BatonException with the server's code, or NO_ANSWER if the outcome is unknown
   */
  public void commit(long offset) {
    commit(offset, "", OFFSET_TIMEOUT);
  }

  /**
   * Like {@link #commit(long)}, with up to 4,096 bytes of text. A commit without metadata clears
   * the stored text.
   */
  public void commit(long offset, String metadata) {
    commit(offset, metadata, OFFSET_TIMEOUT);
  }

  /** Like {@link #commit(long, String)}, with a custom timeout. */
  public void commit(long offset, String metadata, Duration timeout) {
    // Commits share a request, which one malformed value would fail for all of them.
    if (metadata.getBytes(UTF_8).length > 4_096) {
      throw new BatonException("OFFSET_METADATA_TOO_LARGE", "metadata must not exceed 4,096 bytes");
    }
    owner.commit(place, token, offset, metadata, Clock.after(timeout));
  }

  /** Returns the offset that was committed last, by this owner or an earlier one. */
  public OptionalLong committed() {
    Optional<CommittedOffset> last = committedWithMetadata();
    return last.isPresent() ? OptionalLong.of(last.get().offset()) : OptionalLong.empty();
  }

  /** Like {@link #committed}, with the metadata of the same commit. */
  public Optional<CommittedOffset> committedWithMetadata() {
    return owner.committed(place, Clock.after(OFFSET_TIMEOUT));
  }

  /** Returns the key, or topic:partition. */
  @Override
  public String toString() {
    return place.toString();
  }

  long nanosLeft() {
    // The deadline is read first: when a lease expires, guards end before a later join moves it.
    long deadline = owner.deadline();
    return Math.max(Math.min(deadline, end) - Clock.STEP - Clock.leaseNow(), 0);
  }

  private boolean isInHandler() {
    return interruption.thread() == Thread.currentThread();
  }

  private void noteCall() {
    if (isInHandler()) {
      if (!isConsulted) {
        code = HandlerCode.ofCaller();
        isConsulted = true;
      }
      slices.yieldIfDue(stopped);
    }
  }

  /** Asks the handler to return, and postpones the interrupt. */
  void stopGracefully() {
    interruption.postpone(stopped::countDown);
  }

  /** Asks the handler to return, and interrupts it. */
  void stop() {
    interruption.request(stopped::countDown);
  }
}
