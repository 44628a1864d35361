package baton.client;

/** Makes {@link Router#call} retry, because the receiver does not own the key. */
public final class NotOwnerException extends BatonException {
  private static final long serialVersionUID = 1;

  /** Creates the exception, with the code NOT_OWNER. */
  public NotOwnerException() {
    super("NOT_OWNER", "the process does not own the key");
  }
}
