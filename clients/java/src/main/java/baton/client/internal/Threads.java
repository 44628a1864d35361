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

  /** For the user's code. */
  public static final ThreadFactory HANDLERS = Thread.ofVirtual().factory();

  private Threads() {}

  public static ThreadFactory daemons(String name) {
    return Thread.ofPlatform().name(name).daemon().factory();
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
}
