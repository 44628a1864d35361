package baton.client.internal;

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.IOException;
import java.io.RandomAccessFile;
import java.time.Duration;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;

/**
 * The clock of timers, and the lease clock.
 *
 * <p>{@link #now} counts the time during which the machine is suspended, which {@code nanoTime}
 * does not. On Linux {@code /proc/uptime} does, but sandboxes hide, freeze or fake that file. So
 * the clock is {@code nanoTime} plus the largest lead that the file has had: it never runs slower
 * than {@code nanoTime}.
 *
 * <p>The pause of a checkpointed container, and a suspension without that file, show only as a jump
 * of the wall clock. So {@link #leaseNow} adds the wall clock's forward jumps.
 */
public final class Clock {
  /** The clock is late by less than this. */
  public static final long STEP = 10_000_000;

  private static final long MS = 1_000_000;
  private static final long START = System.nanoTime();
  /** An open file that no thread is reading. Not a channel, which an interruption would close. */
  private static final AtomicReference<RandomAccessFile> SPARE = new AtomicReference<>();
  private static final boolean HAS_UPTIME = uptime() > 0;
  private static final long FIRST_LEAD = uptime() - ticks();
  private static final AtomicLong LEAD = new AtomicLong();

  private record Reading(long ticks, long wallMs) {}

  private static volatile Reading last = new Reading(0, 0);

  static final Jumps JUMPS = new Jumps(Clock::now, () -> System.currentTimeMillis() * MS);

  private Clock() {}

  /** Nanoseconds since an unknown start, above 0. */
  public static long now() {
    Reading reading = last;
    long wallMs = System.currentTimeMillis();
    // A suspension moves the wall clock, so one reading in each millisecond is enough.
    if (HAS_UPTIME && (wallMs != reading.wallMs || ticks() - reading.ticks > MS)) {
      read(wallMs);
    }
    return ticks() + LEAD.get();
  }

  /** The sum of the wall clock's forward jumps before this call. It never decreases. */
  public static long jumps() {
    return JUMPS.total();
  }

  /** The time with which guards compare their deadlines. */
  public static long leaseNow() {
    return jumps() + now();
  }

  /** The time after a duration, which can be of any length. */
  public static long after(Duration duration) {
    return now() + Math.max(0, Math.min(TimeUnit.NANOSECONDS.convert(duration), Machine.NEVER / 2));
  }

  private static long ticks() {
    return System.nanoTime() - START + 1;
  }

  private static void read(long wallMs) {
    long began = ticks();
    long other = uptime();
    if (other > 0) {
      // The ticks are read second, so a pause between both readings makes the lead smaller.
      LEAD.accumulateAndGet(other - ticks() - FIRST_LEAD, Math::max);
      last = new Reading(began, wallMs);
    }
  }

  /** It takes no lock, for which the lease thread would queue behind handlers that get no turn. */
  private static long uptime() {
    try {
      RandomAccessFile spare = SPARE.getAndSet(null);
      RandomAccessFile file = spare != null ? spare : new RandomAccessFile("/proc/uptime", "r");
      try {
        byte[] text = new byte[64];
        file.seek(0);
        String line = new String(text, 0, file.read(text), US_ASCII);
        double seconds = Double.parseDouble(line.substring(0, line.indexOf(' ')));
        return seconds > 0 && seconds < 2e9 ? (long) (seconds * 1e9) : 0;
      } finally {
        if (!SPARE.compareAndSet(null, file)) {
          file.close();
        }
      }
    } catch (IOException | RuntimeException e) {
      return 0;
    }
  }
}
