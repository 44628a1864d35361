package baton.client;

import java.util.Objects;

/** What the user has passed. Unless it {@code prepares}, the handler's state is null. */
record Program<S>(WarmHandler<S> handler, boolean prepares, boolean isSingleton) {
  static Program<Void> of(Handler plain, boolean isSingleton) {
    Objects.requireNonNull(plain);
    WarmHandler<Void> stateless = new WarmHandler<>() {
      @Override
      public Void prepare(Upcoming upcoming) {
        return null;
      }

      @Override
      public void handle(Guard guard, Void state) throws Exception {
        plain.handle(guard);
      }
    };
    return new Program<>(stateless, false, isSingleton);
  }

  /** A state, with the two calls of which one takes it. */
  record State<S>(WarmHandler<S> handler, S value) {
    void handle(Guard guard) throws Exception {
      handler.handle(guard, value);
    }

    void discard() throws Exception {
      handler.discard(value);
    }
  }

  State<S> prepare(Upcoming upcoming) throws Exception {
    return new State<>(handler, handler.prepare(upcoming));
  }
}
