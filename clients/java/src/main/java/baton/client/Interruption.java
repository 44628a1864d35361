package baton.client;

import baton.client.internal.Threads;
import java.util.concurrent.Executor;
import java.util.function.Predicate;

/** Interrupts a thread while it runs the user's code, and not after that. */
final class Interruption {
  private static final Executor INTERRUPTER = Threads.serial("baton-interrupter");

  private volatile Thread thread;
  private volatile boolean isPending;

  Thread thread() {
    return thread;
  }

  void enter() {
    thread = Thread.currentThread();
  }

  synchronized void exit() {
    consume();
    thread = null;
  }

  /** Calls {@code announce}, and then interrupts the thread. */
  void request(Runnable announce) {
    postpone(announce);
    enforce();
  }

  /** Calls {@code announce}, and leaves the interrupt to {@link #enforce}. */
  void postpone(Runnable announce) {
    isPending = true;
    announce.run();
  }

  /**
   * Returns false if no interrupt is needed any more. It comes from another thread: it closes the
   * channel that the target is blocked on, and that can block too.
   */
  boolean enforce() {
    boolean isNeeded = isPending && thread != null;
    if (isNeeded) {
      INTERRUPTER.execute(this::deliver);
    }
    return isNeeded;
  }

  /** Delivers a postponed interrupt if the condition holds. Returns whether it is still pending. */
  boolean enforceIf(Predicate<Thread> condition) {
    Thread target = thread;
    if (isPending && target != null && condition.test(target)) {
      deliver();
    }
    return isPending && thread != null;
  }

  /** The thread has learned in another way that it has to stop. */
  synchronized void consume() {
    if (thread == Thread.currentThread()) {
      isPending = false;
      Thread.interrupted();
    }
  }

  private synchronized void deliver() {
    if (isPending && thread != null) {
      isPending = false;
      thread.interrupt();
    }
  }
}
