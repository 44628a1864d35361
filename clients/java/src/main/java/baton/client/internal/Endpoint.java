package baton.client.internal;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.io.BufferedInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.Socket;
import java.net.URI;
import java.nio.channels.SocketChannel;
import java.util.Deque;
import java.util.Map;
import java.util.concurrent.LinkedBlockingDeque;

/**
 * The HTTP/1.1 connections to one server. An interrupt cancels a request.
 *
 * <p>java.net.http does not fit: it resolves the name for every request, tries only its first
 * address, and stops permanently when its selector thread runs out of memory.
 */
final class Endpoint {
  private static final int IDLE_MAX = 4;
  /** Firewalls forget idle connections without closing them. */
  private static final long IDLE_TIMEOUT = SECONDS.toNanos(30);
  /** A kept connection that fails this soon was closed while it was idle. */
  private static final long STALE_WITHIN = MILLISECONDS.toNanos(500);
  /** How long a server that has failed is not followed as the leader. */
  private static final long AVOIDANCE = SECONDS.toNanos(10);

  /** {@code socket} is that of the channel, or TLS on top of it. */
  private record Connection(SocketChannel channel, Socket socket, long idleSince) {}

  private final Server server;
  private final URI uri;
  private final Credentials credentials;
  private final Dialer dialer;
  private final Deque<Connection> idle = new LinkedBlockingDeque<>(IDLE_MAX);
  private volatile long avoidedUntil;

  Endpoint(Server server, Credentials credentials) {
    this.server = server;
    this.credentials = credentials;
    uri = URI.create(server.uri("").toASCIIString());
    dialer = new Dialer(uri.getHost(), uri.getPort());
  }

  /** The request may be sent twice. */
  Reply send(
      String method, String path, Map<String, String> headers, String body, Runnable onConnected)
      throws IOException, InterruptedException {
    StringBuilder text = new StringBuilder(method + " " + uri.getRawPath() + path + " HTTP/1.1");
    boolean hasUsualPort = uri.getPort() == (isSecure() ? 443 : 80);
    text.append("\r\nHost: ").append(hasUsualPort ? uri.getHost() : server.host());
    text.append("\r\nUser-Agent: baton-client\r\nContent-Type: application/json");
    text.append("\r\nContent-Length: ").append(body.getBytes(UTF_8).length);
    headers.forEach((name, value) -> text.append("\r\n").append(name).append(": ").append(value));
    byte[] request = text.append("\r\n\r\n").append(body).toString().getBytes(UTF_8);
    long began = Clock.now();
    for (Connection kept; (kept = idle.pollLast()) != null; closeInOrder(kept)) {
      try {
        // What has arrived on an idle connection, such as a proxy's 408, answers no request.
        if (began - kept.idleSince < IDLE_TIMEOUT
            && kept.channel.socket().getInputStream().available() == 0) {
          return exchange(kept.channel, kept.socket, request, onConnected);
        }
      } catch (IOException e) {
        if (Thread.currentThread().isInterrupted() || Clock.now() - began > STALE_WITHIN) {
          close(kept.channel);
          throw e;
        }
      }
    }
    return exchange(dialer.connect(), null, request, onConnected);
  }

  /** Lets the next request reach another node behind a load balancer or a shared name. */
  void disconnect() {
    dialer.rotate();
    closeIdle();
  }

  void closeIdle() {
    for (Connection kept; (kept = idle.poll()) != null; ) {
      closeInOrder(kept);
    }
  }

  void avoid() {
    avoidedUntil = Clock.now() + AVOIDANCE;
    disconnect();
  }

  boolean isAvoided() {
    return Clock.now() < avoidedUntil;
  }

  /** {@code kept} is null for a new connection. */
  private Reply exchange(SocketChannel channel, Socket kept, byte[] request, Runnable onConnected)
      throws IOException {
    boolean isIdle = false;
    try {
      Socket socket = kept != null ? kept : channel.socket();
      if (kept == null && isSecure()) {
        socket = credentials.startTls(socket, uri.getHost());
      }
      onConnected.run();
      InputStream in = new BufferedInputStream(socket.getInputStream());
      try {
        socket.getOutputStream().write(request);
      } catch (IOException e) {
        // A server can refuse a large request, and close before it has read the body.
        return new Reply(in);
      }
      Reply reply = new Reply(in);
      var connection = new Connection(channel, socket, Clock.now());
      isIdle = !reply.isLast() && in.available() == 0 && idle.offerLast(connection);
      if (!isIdle) {
        closeInOrder(connection);
      }
      return reply;
    } finally {
      if (!isIdle) {
        close(channel);
      }
    }
  }

  private boolean isSecure() {
    return server.scheme().equals("https");
  }

  /** TLS requires a closure alert. It cannot block, because the last request has been read. */
  private static void closeInOrder(Connection connection) {
    try {
      connection.socket.shutdownOutput();
    } catch (IOException | UnsupportedOperationException e) {
      // The peer has closed first, or the TLS provider cannot close one direction.
    }
    close(connection.channel);
  }

  private static void close(SocketChannel channel) {
    try {
      channel.close();
    } catch (IOException e) {
      // The descriptor is released in any case.
    }
  }
}
