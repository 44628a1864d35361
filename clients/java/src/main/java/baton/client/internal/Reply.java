package baton.client.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.stream.Stream;

/** One HTTP/1.1 response (RFC 9112), of a limited size. */
final class Reply {
  private static final int BODY_MAX = 64 << 20;
  /** For a line, and for all fields together. java.net.http has the same limit. */
  private static final int HEAD_MAX = 384 << 10;
  private static final String CLOSED = "the server closed the connection";
  private static final String NOT_HTTP = "the response is not HTTP. Does it need https://?";

  private final ByteArrayOutputStream body = new ByteArrayOutputStream();
  private Map<String, List<String>> headers;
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
    return headers.getOrDefault(name.toLowerCase(Locale.ROOT), List.of("")).get(0);
  }

  /** The result or the problem. Null if it is neither, such as the error page of a proxy. */
  Json json() {
    try {
      Json json = Json.parse(status() == 204 ? "{}" : body.toString(UTF_8));
      boolean isProblem = json.value() instanceof Map<?, ?> fields
          && fields.get("retriable") instanceof Boolean
          && Stream.of("code", "detail", "action").allMatch(f -> fields.get(f) instanceof String);
      return (status() / 100 == 2 ? json.value() instanceof Map : isProblem) ? json : null;
    } catch (IllegalArgumentException e) {
      return null;
    }
  }

  private void readHead(InputStream in) throws IOException {
    String line = readLine(in);
    // Some servers send a line break after a body.
    String[] words = (line.isEmpty() ? readLine(in) : line).strip().split("\\s+");
    if (words.length < 2 || !words[0].startsWith("HTTP/1.") || !words[1].matches("[1-9]\\d\\d")) {
      throw new IOException(NOT_HTTP);
    }
    status = Integer.parseInt(words[1]);
    headers = readFields(in);
    isLast = words[0].equals("HTTP/1.0") || elements("Connection").contains("close");
  }

  private static Map<String, List<String>> readFields(InputStream in) throws IOException {
    StringBuilder unfolded = new StringBuilder();
    for (String line = readLine(in); !line.isEmpty(); line = readLine(in)) {
      boolean isContinuation = line.startsWith(" ") || line.startsWith("\t");
      unfolded.append(isContinuation ? ' ' : '\n').append(line.strip());
      if (unfolded.length() > HEAD_MAX) {
        throw new IOException("the response's headers are larger than 384 KiB");
      }
    }
    Map<String, List<String>> fields = new HashMap<>();
    for (String line : unfolded.toString().split("\n")) {
      String[] parts = line.split(":", 2);
      if (parts.length == 2) {
        String name = parts[0].stripTrailing().toLowerCase(Locale.ROOT);
        fields.computeIfAbsent(name, absent -> new ArrayList<>()).add(parts[1].strip());
      }
    }
    return fields;
  }

  /** The comma-separated values of all fields with this name, in lower case. */
  private List<String> elements(String name) {
    return headers.getOrDefault(name.toLowerCase(Locale.ROOT), List.of()).stream()
        .flatMap(value -> Stream.of(value.toLowerCase(Locale.ROOT).split(",")))
        .map(String::strip)
        .filter(element -> !element.isEmpty())
        .toList();
  }

  private void readBody(InputStream in) throws IOException {
    List<String> codings = new ArrayList<>(elements("Transfer-Encoding"));
    codings.remove("identity");
    List<String> lengths = elements("Content-Length").stream().distinct().toList();
    if (!codings.isEmpty() && codings.getLast().equals("chunked")) {
      isLast |= !lengths.isEmpty();
      readChunks(in);
    } else if (!codings.isEmpty() || lengths.isEmpty()) {
      isLast = true;
      body.writeBytes(in.readNBytes(BODY_MAX));
    } else if (lengths.size() == 1 && lengths.get(0).matches("\\d+")) {
      append(in, Long.parseLong(lengths.get(0)));
    } else {
      throw new IOException("the response has an invalid Content-Length");
    }
  }

  private void readChunks(InputStream in) throws IOException {
    for (long size; (size = Long.parseLong(readLine(in).split(";", 2)[0].strip(), 16)) != 0; ) {
      append(in, size);
      if (!readLine(in).isEmpty()) {
        throw new IOException("a chunk of the response exceeds its size");
      }
    }
    // Trailers must not replace headers.
    readFields(in);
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
      } else if (line.length() == HEAD_MAX) {
        throw new IOException(NOT_HTTP);
      }
      line.append((char) next);
    }
    int end = line.length() - (line.toString().endsWith("\r") ? 1 : 0);
    return line.substring(0, end).replace('\r', ' ');
  }
}
