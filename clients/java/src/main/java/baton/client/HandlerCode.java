package baton.client;

import static java.util.stream.Collectors.toUnmodifiableSet;

import java.util.Arrays;
import java.util.Set;
import java.util.regex.Pattern;

/**
 * A handler's own classes: those through which it first called its guard. A wait for a queue in any
 * other class, such as a connection pool, is part of a step.
 */
record HandlerCode(Set<String> classes) {
  private static final Pattern TAKE =
      Pattern.compile("java\\.util\\.concurrent\\.\\w+(Queue|Deque)\\.take(First|Last)?");

  static HandlerCode ofCaller() {
    return new HandlerCode(StackWalker.getInstance().walk(
        frames -> frames.map(StackWalker.StackFrame::getClassName).collect(toUnmodifiableSet())));
  }

  /** Whether the thread waits for its next job in BlockingQueue.take, outside the fence. */
  boolean isIdle(Thread thread) {
    if (!isWaiting(thread)) {
      return false;
    }
    StackTraceElement[] frames = thread.getStackTrace();
    String fence = HandlerCode.class.getPackageName() + ".PostgresFence";
    if (Arrays.stream(frames).anyMatch(frame -> frame.getClassName().equals(fence))) {
      return false;
    }
    for (int i = 0; i + 1 < frames.length; i++) {
      String method = frames[i].getClassName() + "." + frames[i].getMethodName();
      if (classes.contains(frames[i + 1].getClassName()) && TAKE.matcher(method).matches()) {
        // A job may have arrived meanwhile.
        return isWaiting(thread);
      }
    }
    return false;
  }

  private static boolean isWaiting(Thread thread) {
    Thread.State state = thread.getState();
    return state == Thread.State.WAITING || state == Thread.State.TIMED_WAITING;
  }
}
