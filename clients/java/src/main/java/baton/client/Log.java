package baton.client;

import baton.client.internal.Clock;
import baton.client.internal.Partition;
import baton.client.internal.Threads;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;

/** Writes to the logger "baton.client" in the background, so that it cannot hold up the lease. */
final class Log {
  private static final int LINES_MAX = 10_000;
  private static final int RANGES_MAX = 20;

  /** Neighbouring lines that differ only in their partitions are written as one. */
  private record Line(Level level, String message, List<Place> places, Throwable error) {}

  private final System.Logger logger = System.getLogger("baton.client");
  private final Executor writer = Threads.serial("baton-log");
  private final String group;
  private List<Line> lines = new ArrayList<>();
  private int dropped;

  Log(String group) {
    this.group = group;
  }

  void warn(String message) {
    write(Level.WARNING, message);
  }

  void write(Level level, String message) {
    add(new Line(level, message, null, null));
  }

  void about(List<Place> places, Level level, String message) {
    if (!places.isEmpty()) {
      add(new Line(level, message, new ArrayList<>(places), null));
    }
  }

  void failure(Place place, Level level, String message, Throwable error) {
    add(new Line(level, message, new ArrayList<>(List.of(place)), error));
  }

  /** Waits a short time for the lines so far. */
  void flush() {
    CountDownLatch written = new CountDownLatch(1);
    writer.execute(written::countDown);
    Threads.await(written, Clock.after(Duration.ofSeconds(1)));
  }

  private synchronized void add(Line line) {
    Line last = lines.isEmpty() ? null : lines.getLast();
    if (last != null && last.places != null && line.places != null
        && last.message.equals(line.message)) {
      last.places.addAll(line.places);
    } else if (lines.size() == LINES_MAX) {
      dropped++;
    } else {
      lines.add(line);
      writer.execute(this::drain);
    }
  }

  private void drain() {
    List<Line> taken;
    synchronized (this) {
      taken = lines;
      if (dropped > 0) {
        taken.add(new Line(Level.WARNING, "dropped " + dropped + " log lines", null, null));
      }
      lines = new ArrayList<>();
      dropped = 0;
    }
    for (Line line : taken) {
      String places = line.places == null ? "" : list(line.places) + ": ";
      String text = Checks.printable(group + ": " + places + line.message);
      if (line.level.compareTo(Level.WARNING) >= 0 && isLoggerClosing()) {
        System.err.println(line.level + ": " + text);
        if (line.error != null) {
          line.error.printStackTrace();
        }
      } else {
        logger.log(line.level, text, line.error);
      }
    }
  }

  /** java.util.logging drops its handlers in a shutdown hook, while other hooks still log. */
  private boolean isLoggerClosing() {
    try {
      Runtime.getRuntime().removeShutdownHook(Thread.currentThread());
      return false;
    } catch (IllegalStateException isShuttingDown) {
      return logger.getClass().getName().startsWith("sun.util.logging.");
    }
  }

  /** For example, "acme, orders:0-3, orders:7". */
  private static String list(List<Place> places) {
    places.sort(Comparator.comparing(Place::partition));
    List<String> names = new ArrayList<>();
    for (int i = 0; i < places.size(); i++) {
      if (names.size() == RANGES_MAX) {
        names.add("... (" + places.size() + " in all)");
        break;
      }
      Place first = places.get(i);
      String topic = first.partition().topic();
      int end = first.partition().number();
      while (first.key() == null && i + 1 < places.size()
          && places.get(i + 1).partition().equals(new Partition(topic, end + 1))) {
        i++;
        end++;
      }
      names.add(first + (end > first.partition().number() ? "-" + end : ""));
    }
    return String.join(", ", names);
  }
}
