package baton.client;

/**
 * This process may no longer use the key or partition. Let this exception propagate out of the
 * handler. Its code is LOST.
 */
public final class LostException extends BatonException {
  private static final long serialVersionUID = 1;

  LostException(String message) {
    super("LOST", message);
  }
}
