import static java.nio.charset.StandardCharsets.UTF_8;

import baton.client.Guard;
import baton.client.Member;
import baton.client.MemberOptions;
import baton.client.NotOwnerException;
import baton.client.Router;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.URLDecoder;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;

/**
 * An HTTP service that keeps a counter for each key in memory, and a program that calls it.
 *
 * <pre>
 * baton keys add counters acme bolt cato
 * java -cp baton-client-0.5.0.jar Counters.java serve 8001     # start more, on other ports
 * java -cp baton-client-0.5.0.jar Counters.java call acme bolt cato
 * </pre>
 */
public final class Counters {
  private static final String GROUP = System.getenv().getOrDefault("GROUP", "counters");
  private static final Map<Guard, AtomicLong> COUNTS = new ConcurrentHashMap<>();

  private Counters() {}

  public static void main(String[] arguments) {
    try {
      if (arguments.length == 2 && arguments[0].equals("serve")) {
        serve(Integer.parseInt(arguments[1]));
      } else if (arguments.length > 1 && arguments[0].equals("call")) {
        call(List.of(arguments).subList(1, arguments.length));
      } else {
        throw new IllegalArgumentException("usage: Counters serve PORT | call KEY...");
      }
    } catch (IOException | InterruptedException | RuntimeException e) {
      System.err.println(e);
      Runtime.getRuntime().halt(1);
    }
  }

  private static void serve(int port) throws IOException {
    // Otherwise each response of the JDK's server waits for a delayed ACK.
    System.setProperty("sun.net.httpserver.nodelay", "true");
    HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
    String address = "127.0.0.1:" + server.getAddress().getPort();
    var options = MemberOptions.newBuilder().setGroup(GROUP).setKeys(true).setAddress(address);
    Member member = Member.start(options.build(), tenant -> {
      // A counter exists while this process owns its key.
      COUNTS.put(tenant, new AtomicLong());
      try {
        tenant.sleep(ChronoUnit.FOREVER.getDuration());
      } finally {
        COUNTS.remove(tenant);
      }
    });
    onSignal(member::close);
    server.createContext("/count", exchange -> count(member, exchange));
    server.start();
  }

  private static void count(Member member, HttpExchange exchange) throws IOException {
    try (exchange) {
      String query = exchange.getRequestURI().getRawQuery();
      boolean isPost = exchange.getRequestMethod().equals("POST");
      if (!isPost || query == null || !query.startsWith("key=")) {
        exchange.sendResponseHeaders(400, -1);
        return;
      }
      Guard tenant = member.guard(URLDecoder.decode(query.substring(4), UTF_8)).orElse(null);
      AtomicLong count = tenant == null ? null : COUNTS.get(tenant);
      if (count == null) {
        // 421 Misdirected Request: the caller's route is out of date.
        exchange.sendResponseHeaders(421, -1);
        return;
      }
      String key = tenant.key().replace("\\", "\\\\").replace("\"", "\\\"");
      byte[] body = ("{\"key\":\"" + key + "\",\"count\":" + count.incrementAndGet()
          + ",\"token\":" + tenant.token() + "}").getBytes(UTF_8);
      exchange.getResponseHeaders().set("Content-Type", "application/json");
      exchange.sendResponseHeaders(200, body.length);
      exchange.getResponseBody().write(body);
    }
  }

  private static void call(List<String> keys) throws IOException, InterruptedException {
    onSignal(System.out::flush);
    HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    try (Router router = Router.newBuilder(GROUP).build()) {
      for (int i = 0; ; i = (i + 1) % keys.size()) {
        String key = keys.get(i);
        String body = router.call(key, address -> post(http, address, key));
        System.out.write((body + "\n").getBytes(UTF_8));
        Thread.sleep(10);
      }
    }
  }

  private static String post(HttpClient http, String address, String key)
      throws IOException, InterruptedException {
    URI uri = URI.create("http://" + address + "/count?key=" + URLEncoder.encode(key, UTF_8));
    var request = HttpRequest.newBuilder(uri).POST(HttpRequest.BodyPublishers.noBody());
    var response = http.send(
        request.timeout(Duration.ofSeconds(30)).build(), HttpResponse.BodyHandlers.ofString());
    return switch (response.statusCode()) {
      case 200 -> response.body();
      case 421 -> throw new NotOwnerException();
      default -> throw new IllegalStateException(address + " answered " + response.statusCode());
    };
  }

  /** After SIGTERM, the JVM would exit with 143. */
  private static void onSignal(Runnable action) {
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
      action.run();
      Runtime.getRuntime().halt(0);
    }));
  }
}
