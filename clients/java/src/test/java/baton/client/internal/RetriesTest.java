package baton.client.internal;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.ByteArrayInputStream;
import java.io.DataInputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.ObjectInputStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.util.zip.GZIPInputStream;
import javax.net.ssl.SSLSocketFactory;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.ThrowingConsumer;

class RetriesTest {
  @Test
  void aClosedConnectionIsRetriedHoweverItIsUsed() throws IOException {
    var tls = (SSLSocketFactory) SSLSocketFactory.getDefault();
    assertTrue(isRetried(true, s -> new DataInputStream(s.getInputStream()).readUTF()));
    assertTrue(isRetried(true, s -> new ObjectInputStream(s.getInputStream())));
    assertTrue(isRetried(true, s -> tls.createSocket(s, "a", 1, true).getOutputStream().write(1)));
    assertTrue(isRetried(true, s -> {
      while (true) {
        s.getChannel().write(ByteBuffer.allocate(1_000));
      }
    }));
    assertTrue(isRetried(true, s -> {
      if (s.getInputStream().read() < 0) {
        throw new EOFException();
      }
    }));
  }

  @Test
  void parseErrorsAndResponseTimeoutsPropagate() throws IOException {
    assertFalse(isRetried(false, s -> new GZIPInputStream(new ByteArrayInputStream(new byte[1]))));
    assertFalse(
        isRetried(false, s -> new ObjectInputStream(new ByteArrayInputStream(new byte[4]))));
    assertFalse(isRetried(false, s -> {
      s.setSoTimeout(1);
      new DataInputStream(s.getInputStream()).readInt();
    }));
  }

  private static boolean isRetried(boolean isClosed, ThrowingConsumer<Socket> sender)
      throws IOException {
    try (var owner = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
        var channel = SocketChannel.open(owner.getLocalSocketAddress())) {
      if (isClosed) {
        owner.accept().close();
      }
      IOException error = assertThrows(IOException.class, () -> sender.accept(channel.socket()));
      return Retries.isRetriable(error, sender.getClass());
    }
  }
}
