package baton.client;

/**
 * {@link Member#serve(String, Class)} has refused a request. Throw it from a sender to make {@link
 * Router#call} retry.
 */
public final class NotOwnerException extends BatonException {
  private static final long serialVersionUID = 1;

  /** Creates the exception, with the code NOT_OWNER. */
  public NotOwnerException() {
    super("NOT_OWNER", "the process does not own the key");
  }
}
