package baton.client.internal;

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/** The library's threads. It shares no pool with the program, which could occupy it. */
public final class Threads {
  /** Platform threads for requests. */
  public static final Executor IO = Executors.newCachedThreadPool(daemons("baton-io"));

  /** For the user's code: virtual threads if the runtime has them. */
  public static final ThreadFactory HANDLERS = virtualOrPlatform();

  public static final boolean ARE_HANDLERS_VIRTUAL = isVirtual(HANDLERS.newThread(() -> {}));

  private Threads() {}

  public static ThreadFactory daemons(String name) {
    return task -> {
      Thread thread = new Thread(task, name);
      thread.setDaemon(true);
      return thread;
    };
  }

  /** Thread.isVirtual needs Java 21. */
  public static boolean isVirtual(Thread thread) {
    return thread.getClass().getName().equals("java.lang.VirtualThread");
  }

  /** Runs tasks in order, on a thread that ends when it is idle. */
  public static Executor serial(String name) {
    return new ThreadPoolExecutor(
        0, 1, 5, TimeUnit.SECONDS, new LinkedBlockingQueue<>(), daemons(name));
  }

  /** Runs up to {@code size} tasks at a time, on platform threads that end when they are idle. */
  public static Executor pool(String name, int size) {
    var pool = new ThreadPoolExecutor(
        size, size, 100, TimeUnit.MILLISECONDS, new LinkedBlockingQueue<>(), daemons(name));
    pool.allowCoreThreadTimeOut(true);
    return pool;
  }

  /** Waits despite interruptions, and leaves them set. False if the clock reaches the end. */
  public static boolean await(CountDownLatch latch, long end) {
    boolean isInterrupted = false;
    try {
      while (true) {
        try {
          return latch.await(end - Clock.now(), TimeUnit.NANOSECONDS);
        } catch (InterruptedException e) {
          isInterrupted = true;
        }
      }
    } finally {
      if (isInterrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }

  private static ThreadFactory virtualOrPlatform() {
    try {
      Object builder = Thread.class.getMethod("ofVirtual").invoke(null);
      return (ThreadFactory)
          Class.forName("java.lang.Thread$Builder").getMethod("factory").invoke(builder);
    } catch (ReflectiveOperationException e) {
      return daemons("baton-handler");
    }
  }
}
