package baton.client.internal;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;

class ClientTest {
  @Test
  void theConnectionToAFailingNodeIsClosed() throws Exception {
    try (ServerSocket node = listen()) {
      Future<Json> result = send(node);
      var problem = Json.object("code", "NO_LEADER", "detail", "", "action", "", "retriable", true);
      try (Socket connection = respond(node, 503, new Json(problem).toString())) {
        Throwable failure = assertThrows(ExecutionException.class, result::get).getCause();
        assertEquals("NO_LEADER", ((Failure) failure).code());
        // This returns at the end of the stream.
        connection.getInputStream().readAllBytes();
      }
    }
  }

  @Test
  void aHedgedRequestPassesASilentNode() throws Exception {
    try (ServerSocket silent = listen(); ServerSocket node = listen()) {
      Future<Json> result = send(silent, node);
      respond(node, 200, "{\"count\":3}").close();
      assertEquals(3, result.get().number("count"));
    }
  }

  @Test
  void anInterruptedChangeDoesNotWaitForItsTicket() throws Exception {
    try (ServerSocket node = listen()) {
      var request = new Client.Request("PATCH", "/keys", null, 600_000, "count");
      var change = new TicketedChange(connect(node), "/tickets", request);
      FutureTask<Json> result = new FutureTask<>(() -> change.run(Machine.NEVER));
      Thread caller = new Thread(result);
      caller.start();
      try (Socket connection = respond(node, 200, "{\"ticket\":\"" + "a".repeat(32) + "\"}")) {
        for (String sent = ""; !sent.contains("X-Baton-Ticket"); ) {
          sent += (char) connection.getInputStream().readNBytes(1)[0];
        }
        caller.interrupt();
        Throwable failure = assertThrows(ExecutionException.class, result::get).getCause();
        assertEquals(InterruptedException.class, failure.getClass());
      }
    }
  }

  @Test
  void aChangeFailsWithTheFindingsOfItsSurvey() throws Exception {
    try (ServerSocket first = listen(); ServerSocket second = listen()) {
      var request = new Client.Request("PATCH", "/keys", null, 600_000, "count");
      var change = new TicketedChange(connect("", first, second), "/tickets", request);
      String message = assertThrows(Failure.class, () -> change.run(Clock.now())).getMessage();
      String findings = "127.0.0.1:%d does not respond (timed out); 127.0.0.1:%d does not respond"
          .formatted(first.getLocalPort(), second.getLocalPort());
      assertTrue(message.startsWith("cannot choose a cluster: " + findings), message);
    }
  }

  private static ServerSocket listen() throws IOException {
    return new ServerSocket(0, 1, InetAddress.getByName("127.0.0.1"));
  }

  private static Client connect(ServerSocket... nodes) {
    return connect("0".repeat(32), nodes);
  }

  private static Client connect(String pinned, ServerSocket... nodes) {
    List<Server> servers = new ArrayList<>();
    for (ServerSocket node : nodes) {
      servers.add(Server.parse("127.0.0.1:" + node.getLocalPort(), false));
    }
    return new Client(servers, new Credentials(null, "", null), pinned, text -> {});
  }

  private static Future<Json> send(ServerSocket... nodes) {
    Client client = connect(nodes);
    var request = new Client.Request("GET", "/", null, 120_000, "count");
    FutureTask<Json> result = new FutureTask<>(() -> client.send(request, true));
    Threads.IO.execute(result);
    return result;
  }

  private static Socket respond(ServerSocket node, int status, String body) throws IOException {
    node.setSoTimeout(50_000);
    Socket connection = node.accept();
    connection.setSoTimeout(50_000);
    for (String head = ""; !head.endsWith("\r\n\r\n"); ) {
      head += (char) connection.getInputStream().readNBytes(1)[0];
    }
    String head = "HTTP/1.1 " + status + " \r\nContent-Length: " + body.length() + "\r\n\r\n";
    connection.getOutputStream().write((head + body).getBytes(UTF_8));
    return connection;
  }
}
