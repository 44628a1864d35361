package baton.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;

/** Refuses options and arguments that cannot work, with the code INVALID_SETTING. */
final class Checks {
  private Checks() {}

  static void require(boolean condition, String message) {
    if (!condition) {
      throw new BatonException("INVALID_SETTING", message);
    }
  }

  static String name(String what, String name) {
    require(
        name != null && !name.isEmpty() && name.getBytes(UTF_8).length <= 249
            && name.codePoints().noneMatch(Checks::isUnprintable),
        what + " must be 1 to 249 bytes of UTF-8 without control characters");
    return name;
  }

  static String optionalName(String what, String name) {
    return name == null ? null : name(what, name);
  }

  static String topic(String name) {
    return plainName("a topic", name);
  }

  static String plainName(String what, String name) {
    require(
        name != null && name.matches("[\\w.-]{1,249}"),
        what + " must be 1 to 249 letters, digits, \".\", \"_\" and \"-\", not \"" + name + "\"");
    return name;
  }

  static int count(String what, int count) {
    require(count > 0, what + " must be at least 1, not " + count);
    return count;
  }

  static Duration duration(String what, Duration duration) {
    require(
        duration != null && duration.compareTo(Duration.ofMillis(1)) >= 0
            && duration.compareTo(Duration.ofDays(24)) <= 0,
        what + " must be 1 ms to 24 days, not " + duration);
    return duration;
  }

  /** Replaces what the server refuses in a reason, and what could forge a line of the log. */
  static String printable(String text) {
    int[] characters = text.codePoints().map(c -> isUnprintable(c) ? ' ' : c).toArray();
    return new String(characters, 0, characters.length);
  }

  private static boolean isUnprintable(int c) {
    return Character.isISOControl(c) || Character.getType(c) == Character.SURROGATE;
  }
}
