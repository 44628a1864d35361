package baton.client.internal;

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.IOException;
import java.io.RandomAccessFile;
import java.time.Duration;
import java.util.concurrent.TimeUnit;

/**
 * The lease clock, which counts the time during which the machine is suspended.
 *
 * <p>{@code nanoTime} does not. On Linux {@code /proc/uptime} does, but sandboxes hide, freeze or
 * fake that file. So the clock is {@code nanoTime} plus the largest lead that the file, or without
 * it the wall clock, has had: it never runs slower than {@code nanoTime}.
 */
public final class Clock {
  /** The clock is late by less than this. */
  public static final long STEP = 10_000_000;

  private static final long MS = 1_000_000;
  private static final long START = System.nanoTime();
  // Not a channel, which an interruption would close.
  private static final RandomAccessFile UPTIME = openUptime();

  private record Reading(long ticks, long wallMs, long lead) {}

  private static Long firstLead;
  private static volatile Reading last = new Reading(0, 0, 0);

  private Clock() {}

  /** Nanoseconds since an unknown start, above 0. */
  public static long now() {
    Reading reading = last;
    long wallMs = System.currentTimeMillis();
    // A suspension moves the wall clock, so one reading in each millisecond is enough.
    if (wallMs != reading.wallMs || ticks() - reading.ticks > MS) {
      reading = read();
    }
    return ticks() + reading.lead;
  }

  /** The time after a duration, which can be of any length. */
  public static long after(Duration duration) {
    return now() + Math.max(0, Math.min(TimeUnit.NANOSECONDS.convert(duration), Machine.NEVER / 2));
  }

  private static long ticks() {
    return System.nanoTime() - START + 1;
  }

  private static synchronized Reading read() {
    long wallMs = System.currentTimeMillis();
    long other = UPTIME == null ? wallMs * MS : uptime();
    // This is read second, so a pause between both readings makes the lead smaller.
    long ticks = ticks();
    long lead = last.lead;
    if (other > 0) {
      firstLead = firstLead == null ? other - ticks : firstLead;
      lead = Math.max(lead, other - ticks - firstLead);
    }
    last = new Reading(ticks, wallMs, lead);
    return last;
  }

  private static long uptime() {
    try {
      byte[] text = new byte[64];
      UPTIME.seek(0);
      String line = new String(text, 0, UPTIME.read(text), US_ASCII);
      double seconds = Double.parseDouble(line.substring(0, line.indexOf(' ')));
      return seconds > 0 && seconds < 2e9 ? (long) (seconds * 1e9) : 0;
    } catch (IOException | RuntimeException e) {
      return 0;
    }
  }

  private static RandomAccessFile openUptime() {
    try {
      return new RandomAccessFile("/proc/uptime", "r");
    } catch (IOException | SecurityException e) {
      return null;
    }
  }
}
