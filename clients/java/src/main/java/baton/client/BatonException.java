package baton.client;

import baton.client.internal.Failure;

/** An error with a code from the server, such as FORBIDDEN, or from this library. */
public class BatonException extends RuntimeException {
  private static final long serialVersionUID = 1;

  private final String code;

  BatonException(String code, String message) {
    this(code, message, null);
  }

  BatonException(String code, String message, Throwable cause) {
    super(code + ": " + message, cause);
    this.code = code;
  }

  BatonException(Failure failure) {
    this(failure.code(), failure.getMessage());
  }

  /** Returns the error code, which stays the same between versions. */
  public String code() {
    return code;
  }
}
