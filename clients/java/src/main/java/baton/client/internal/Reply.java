package baton.client.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;

/** One HTTP/1.1 response, of a limited size. */
final class Reply {
  private static final int BODY_MAX = 64 << 20;
  private static final int LINE_MAX = 64 << 10;
  private static final int HEADERS_MAX = 1_000;
  private static final String CLOSED = "the server closed the connection";
  private static final String NOT_HTTP = "the response is not HTTP. Does it need https://?";

  private final Map<String, String> headers = new HashMap<>();
  private final ByteArrayOutputStream body = new ByteArrayOutputStream();
  private int status;
  private boolean isLast;

  Reply(InputStream in) throws IOException {
    try {
      while (status < 200) {
        readHead(in);
      }
      if (status != 204 && status != 304) {
        readBody(in);
      }
    } catch (IllegalArgumentException e) {
      throw new IOException(NOT_HTTP, e);
    }
  }

  int status() {
    return status;
  }

  /** Whether the connection ends with this response. */
  boolean isLast() {
    return isLast;
  }

  String header(String name) {
    return headers.getOrDefault(name.toLowerCase(Locale.ROOT), "");
  }

  /** The result or the problem. Null if it is neither, such as the error page of a proxy. */
  Json json() {
    try {
      Json json = Json.parse(status() == 204 ? "{}" : body.toString(UTF_8));
      boolean isProblem = json.text("code") != null && json.has("retriable");
      return (status() / 100 == 2 ? json.value() instanceof Map : isProblem) ? json : null;
    } catch (IllegalArgumentException e) {
      return null;
    }
  }

  private void readHead(InputStream in) throws IOException {
    String[] words = readLine(in).split(" ");
    if (words.length < 2 || !words[0].startsWith("HTTP/1.")) {
      throw new IOException(NOT_HTTP);
    }
    status = Integer.parseInt(words[1]);
    headers.clear();
    readHeaders(in);
    isLast = words[0].equals("HTTP/1.0") || has("Connection", "close");
  }

  private void readHeaders(InputStream in) throws IOException {
    for (String line = readLine(in); !line.isEmpty(); line = readLine(in)) {
      String[] parts = line.split(":", 2);
      if (parts.length < 2 || headers.size() == HEADERS_MAX) {
        throw new IOException(NOT_HTTP);
      }
      headers.put(parts[0].toLowerCase(Locale.ROOT), parts[1].strip());
    }
  }

  private boolean has(String name, String word) {
    return header(name).toLowerCase(Locale.ROOT).contains(word);
  }

  private void readBody(InputStream in) throws IOException {
    if (has("Transfer-Encoding", "chunked")) {
      for (long size; (size = Long.parseLong(readLine(in).split(";", 2)[0].strip(), 16)) != 0; ) {
        append(in, size);
        readLine(in);
      }
      readHeaders(in);
    } else if (!header("Content-Length").isEmpty()) {
      append(in, Long.parseLong(header("Content-Length")));
    } else {
      isLast = true;
      body.writeBytes(in.readNBytes(BODY_MAX));
    }
  }

  private void append(InputStream in, long size) throws IOException {
    if (size > BODY_MAX - body.size()) {
      throw new IOException("the response is larger than 64 MiB");
    }
    byte[] bytes = in.readNBytes((int) Math.max(size, -1));
    if (bytes.length < size) {
      throw new EOFException(CLOSED);
    }
    body.writeBytes(bytes);
  }

  private static String readLine(InputStream in) throws IOException {
    StringBuilder line = new StringBuilder();
    for (int next = in.read(); next != '\n'; next = in.read()) {
      if (next < 0) {
        throw new EOFException(CLOSED);
      } else if (line.length() == LINE_MAX) {
        throw new IOException(NOT_HTTP);
      }
      line.append((char) next);
    }
    return line.toString().strip();
  }
}
