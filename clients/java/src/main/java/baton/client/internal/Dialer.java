package baton.client.internal;

import java.io.IOException;
import java.net.ConnectException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.UnknownHostException;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.nio.channels.UnsupportedAddressTypeException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * Connects to one host. It uses the last addresses of the name while it looks them up again, so a
 * DNS outage neither fails nor delays a connection.
 */
final class Dialer {
  /** The time after which the next address is tried as well. */
  private static final long NEXT_ADDRESS_MS = 250;

  private final String host;
  private final int port;
  private final AtomicInteger turn = new AtomicInteger();
  private volatile List<InetAddress> known = List.of();
  private Future<?> lookup;

  Dialer(String host, int port) {
    this.host = host;
    this.port = port;
  }

  /** Starts with the next address: a node that accepts connections may still not serve. */
  void rotate() {
    turn.incrementAndGet();
  }

  /** Returns the first connection to any address. It blocks, and an interrupt closes it. */
  SocketChannel connect() throws IOException, InterruptedException {
    List<SocketChannel> opened = new ArrayList<>();
    try {
      SocketChannel first = race(addresses(), opened);
      first.configureBlocking(true);
      first.socket().setTcpNoDelay(true);
      opened.remove(first);
      return first;
    } finally {
      for (SocketChannel other : opened) {
        other.close();
      }
    }
  }

  private SocketChannel race(List<InetAddress> addresses, List<SocketChannel> opened)
      throws IOException, InterruptedException {
    String why = null;
    try (Selector selector = Selector.open()) {
      for (int started = 0, failed = 0; failed < addresses.size(); ) {
        if (Thread.interrupted()) {
          throw new InterruptedException();
        }
        try {
          if (started < addresses.size()) {
            var address = new InetSocketAddress(addresses.get(started++), port);
            SocketChannel channel = SocketChannel.open();
            opened.add(channel);
            channel.configureBlocking(false);
            if (channel.connect(address)) {
              return channel;
            }
            channel.register(selector, SelectionKey.OP_CONNECT);
          }
          selector.selectedKeys().clear();
          selector.select(NEXT_ADDRESS_MS);
          for (SelectionKey key : selector.selectedKeys()) {
            if (key.channel() instanceof SocketChannel channel && channel.finishConnect()) {
              return channel;
            }
          }
        } catch (IOException | UnsupportedAddressTypeException e) {
          why = why == null ? e.getMessage() : why;
          failed++;
        }
      }
    }
    throw new ConnectException(why);
  }

  private List<InetAddress> addresses() throws IOException, InterruptedException {
    Future<?> running = refresh();
    try {
      if (known.isEmpty()) {
        running.get();
      }
    } catch (ExecutionException e) {
      throw new UnknownHostException("the host name is unknown");
    }
    List<InetAddress> ordered = new ArrayList<>(known);
    Collections.rotate(ordered, -turn.get());
    return ordered;
  }

  private synchronized Future<?> refresh() {
    if (lookup == null || lookup.isDone()) {
      var task = new FutureTask<>(() -> known = List.of(InetAddress.getAllByName(host)));
      Threads.IO.execute(task);
      lookup = task;
    }
    return lookup;
  }
}
