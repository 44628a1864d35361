package baton.client.internal;

import java.io.EOFException;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.ProtocolException;
import java.net.SocketException;
import java.net.SocketTimeoutException;
import java.net.UnknownHostException;
import java.net.http.HttpConnectTimeoutException;
import java.nio.channels.ClosedChannelException;
import java.util.Arrays;
import java.util.Map;
import java.util.Set;
import java.util.regex.Pattern;
import javax.net.ssl.SSLException;

/**
 * Recognizes connection errors and status 421 in the exceptions of HTTP clients. These clients are
 * not dependencies, and throw IOException for answered requests too, as JSON parsers do.
 */
public final class Retries {
  private static final int CAUSES_MAX = 10;
  /** Unchecked exceptions that only carry a client's own. */
  private static final Set<String> WRAPPERS = Set.of(
      "UncheckedIOException", "CompletionException", "ExecutionException",
      "ResourceAccessException");
  /** How the errors of Spring and Apache HttpClient begin for status 421. */
  private static final Map<String, String> MISDIRECTED =
      Map.of("HttpClientErrorException", "421 ", "HttpResponseException", "status code: 421");
  /** Those of Apache HttpClient. */
  private static final Set<String> CONNECTION_ERRORS = Set.of(
      "NoHttpResponseException", "ConnectTimeoutException", "ConnectionClosedException",
      "TruncatedChunkException");
  private static final Pattern CONNECTION_MESSAGE = Pattern.compile(
      "(?i)connect timed out|connection reset|broken pipe|unexpected end of stream|premature EOF"
          + "|remote host (terminated|closed)|connection (was |is )?closed"
          + "|error writing (request body )?to server|server returned HTTP response code: 421 ");

  private Retries() {}

  /** Whether another attempt may reach the owner. */
  public static boolean isRetriable(Throwable error, Class<?> sender) {
    for (int depth = 0; error != null && depth < CAUSES_MAX; depth++, error = error.getCause()) {
      String name = error.getClass().getSimpleName();
      if (MISDIRECTED.containsKey(name)) {
        return String.valueOf(error.getMessage()).startsWith(MISDIRECTED.get(name));
      } else if (!(error instanceof IOException) && !WRAPPERS.contains(name)) {
        return false;
      } else if (CONNECTION_ERRORS.contains(name) || hasConnectionFailed(error)
          || hasStreamEnded(error, sender)) {
        return true;
      } else if (error instanceof InterruptedIOException) {
        // OkHttp enforces a timeout by closing the socket, which is then the cause.
        return false;
      }
    }
    return false;
  }

  /** Parsers throw EOFException too, so it must come from a JDK stream or from the sender. */
  private static boolean hasStreamEnded(Throwable error, Class<?> sender) {
    StackTraceElement[] trace = error.getStackTrace();
    if (!(error instanceof EOFException) || trace.length == 0) {
      return false;
    }
    String origin = trace[0].getClassName();
    return origin.startsWith("java.io.") || origin.startsWith("sun.security.ssl.")
        || origin.equals(sender.getName().split("\\$\\$Lambda", 2)[0]);
  }

  /** Channels report the system's errors as plain IOExceptions, in the system's language. */
  private static boolean isFromSocket(StackTraceElement[] trace) {
    return (trace.length > 0 && trace[0].getClassName().startsWith("jdk.internal.net.http."))
        || Arrays.stream(trace)
            .map(StackTraceElement::getClassName)
            .takeWhile(name -> name.startsWith("sun.nio.ch."))
            .anyMatch(name -> name.contains("Socket"));
  }

  private static boolean hasConnectionFailed(Throwable error) {
    if (error instanceof SocketException || error instanceof UnknownHostException
        || error instanceof HttpConnectTimeoutException
        || error.getClass() == ClosedChannelException.class) {
      return true;
    }
    boolean isPlain = error.getClass() == IOException.class || error instanceof EOFException;
    StackTraceElement[] trace = error.getStackTrace();
    if (isPlain && error.getCause() == null && isFromSocket(trace)) {
      return true;
    }
    boolean isVague = error instanceof SocketTimeoutException || error instanceof ProtocolException
        || error instanceof SSLException;
    return (isPlain || isVague)
        && CONNECTION_MESSAGE.matcher(String.valueOf(error.getMessage())).lookingAt();
  }
}
