package baton.client;

import java.util.concurrent.atomic.AtomicBoolean;

/**
 * A running request, from {@link Member#serve(String, Class)}. The key's release waits until it is
 * closed, so use try-with-resources. Any thread may close it.
 *
 * @param <S> the type of the published state
 */
public final class AdmittedRequest<S> implements AutoCloseable {
  private final AtomicBoolean isClosed = new AtomicBoolean();
  private final Guard guard;
  private final S state;

  AdmittedRequest(Guard guard, Class<S> type) {
    this.guard = guard;
    Object published = guard.admission.enter();
    if (published == null) {
      throw new NotOwnerException();
    }
    if (!type.isInstance(published)) {
      guard.admission.leave();
      throw new BatonException("INVALID_SETTING", "the published state of " + guard + " has type "
          + published.getClass().getName() + ", not " + type.getName());
    }
    state = type.cast(published);
  }

  /** Returns the guard of the key or partition. */
  public Guard guard() {
    return guard;
  }

  /** Returns the state that was published when this request was admitted. */
  public S state() {
    return state;
  }

  /** Ends the request. Further calls have no effect. */
  @Override
  public void close() {
    if (isClosed.compareAndSet(false, true)) {
      guard.admission.leave();
    }
  }
}
