import static java.nio.charset.StandardCharsets.UTF_8;

import baton.client.Guard;
import baton.client.LostException;
import baton.client.Member;
import baton.client.MemberOptions;
import baton.client.NotOwnerException;
import baton.client.PostgresFence;
import baton.client.Router;
import baton.client.Upcoming;
import baton.client.WarmHandler;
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
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;

/**
 * An HTTP service that keeps a counter for each key in memory, and a program that calls it.
 *
 * <pre>
 * baton keys add counters acme bolt cato
 * java -cp baton-client-0.10.0.jar Counters.java serve 8001     # start more, on other ports
 * java -cp baton-client-0.10.0.jar Counters.java call acme bolt cato
 * </pre>
 *
 * <p>With DATABASE_URL, such as postgresql://me@localhost/shop, the counts are stored in
 * PostgreSQL. Create the tables with clients/counters.sql, and add the driver to the class path.
 */
public final class Counters {
  private static final String GROUP = System.getenv().getOrDefault("GROUP", "counters");
  private static final String DELAY_MS = System.getenv().getOrDefault("DELAY_MS", "0");
  private static final String TIMEOUT_MS = System.getenv().getOrDefault("TIMEOUT_MS", "30000");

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
    } catch (IOException | InterruptedException | SQLException | RuntimeException e) {
      System.err.println(e);
      Runtime.getRuntime().halt(1);
    }
  }

  /** The state of one key. */
  private static final class Counter {
    /** Passes the first failed write to the handler. */
    private final BlockingQueue<Exception> failure = new LinkedBlockingQueue<>();
    private final Store store;
    private long count;
    private boolean hasFailed;

    Counter(Store store, long count) {
      this.store = store;
      this.count = count;
    }

    synchronized long increment(Guard tenant) throws SQLException, InterruptedException {
      if (hasFailed) {
        throw new NotOwnerException();
      }
      try {
        store.write(tenant, count + 1);
      } catch (SQLException | RuntimeException e) {
        // The write may have been committed, so the count in memory may be wrong.
        hasFailed = true;
        failure.add(e);
        throw e;
      }
      return ++count;
    }
  }

  private record CounterHandler(Store store) implements WarmHandler<Counter> {
    @Override
    public Counter prepare(Upcoming upcoming) throws Exception {
      // The previous owner may still be writing.
      return new Counter(store, store.read(upcoming.key()));
    }

    @Override
    public void handle(Guard tenant, Counter counter) throws Exception {
      // Lock out the previous owner, then catch up with its last writes.
      store.register(tenant);
      counter.count = store.read(tenant.key());
      tenant.publish(counter);
      // A release interrupts this wait. After a failure, the library reports the exception to
      // Baton, and calls prepare and handle again.
      throw counter.failure.take();
    }
  }

  private static void serve(int port) throws IOException, SQLException {
    String url = System.getenv().getOrDefault("DATABASE_URL", "");
    Store store = url.isEmpty() ? new NoDatabase() : new Database(URI.create(url));
    // Otherwise each response of the JDK's server waits for a delayed ACK.
    System.setProperty("sun.net.httpserver.nodelay", "true");
    HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
    ExecutorService requests = Executors.newCachedThreadPool();
    server.setExecutor(requests);

    String address = "127.0.0.1:" + server.getAddress().getPort();
    var options = MemberOptions.newBuilder().setGroup(GROUP).setKeys(true).setAddress(address);
    Member member = Member.start(options.build(), new CounterHandler(store));
    onSignal(() -> shutDown(member, requests));
    server.createContext("/count", exchange -> respond(member, exchange));
    server.start();
  }

  /** Keeps serving until the member has left, and then finishes the last responses. */
  private static void shutDown(Member member, ExecutorService requests) {
    member.close();
    requests.shutdown();
    try {
      requests.awaitTermination(5, TimeUnit.SECONDS);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  private static String count(Member member, String key, long delayMs)
      throws SQLException, InterruptedException {
    try (var request = member.serve(key, Counter.class)) {
      long startedMs = System.currentTimeMillis();
      Thread.sleep(delayMs); // Simulates slow work.
      long count = request.state().increment(request.guard());
      long finishedMs = System.currentTimeMillis();
      String escapedKey = key.replace("\\", "\\\\").replace("\"", "\\\"");
      return "{\"key\":\"%s\",\"count\":%s,\"token\":%s,\"started_ms\":%s,\"finished_ms\":%s}"
          .formatted(escapedKey, count, request.guard().token(), startedMs, finishedMs);
    }
  }

  private static void respond(Member member, HttpExchange exchange) throws IOException {
    Map<String, String> query = parseQuery(exchange.getRequestURI());
    String key = query.get("key");
    String delayMs = query.getOrDefault("delay_ms", "0");
    boolean isPost = exchange.getRequestMethod().equals("POST");
    if (!isPost || key == null || !delayMs.matches("\\d{1,9}")) {
      send(exchange, 400, "usage: POST /count?key=NAME[&delay_ms=N]");
      return;
    }
    try {
      send(exchange, 200, count(member, key, Long.parseLong(delayMs)));
    } catch (NotOwnerException | LostException e) {
      // Nothing was written, so the router may retry.
      send(exchange, 421, e.getMessage());
    } catch (SQLException | InterruptedException | RuntimeException e) {
      send(exchange, 500, e.toString());
    }
  }

  private static Map<String, String> parseQuery(URI uri) {
    Map<String, String> query = new HashMap<>();
    for (String parameter : Objects.toString(uri.getRawQuery(), "").split("&")) {
      String[] parts = parameter.split("=", 2);
      if (parts.length == 2) {
        query.put(parts[0], URLDecoder.decode(parts[1], UTF_8));
      }
    }
    return query;
  }

  private static void send(HttpExchange exchange, int status, String text) throws IOException {
    try (exchange) {
      byte[] body = text.getBytes(UTF_8);
      String type = status == 200 ? "application/json" : "text/plain; charset=utf-8";
      exchange.getResponseHeaders().set("Content-Type", type);
      exchange.sendResponseHeaders(status, body.length);
      exchange.getResponseBody().write(body);
    }
  }

  private interface Store {
    void register(Guard tenant) throws SQLException, InterruptedException;

    long read(String key) throws SQLException, InterruptedException;

    void write(Guard tenant, long count) throws SQLException, InterruptedException;
  }

  /** Stores nothing, so a count restarts with each owner. */
  private static final class NoDatabase implements Store {
    @Override
    public void register(Guard tenant) {}

    @Override
    public long read(String key) {
      return 0;
    }

    @Override
    public void write(Guard tenant, long count) {
      tenant.check();
    }
  }

  /** Opens a connection for each call. A real service would use a pool, such as HikariCP. */
  private static final class Database implements Store {
    private static final String SELECT = "select count from counter where resource = ?";
    private static final String UPSERT = """
        insert into counter (resource, count) values (?, ?)
        on conflict (resource) do update set count = excluded.count""";

    private final PostgresFence fence = PostgresFence.getDefaultInstance();
    private final Semaphore connections = new Semaphore(4, true);
    private final Properties properties = new Properties();
    private final String jdbcUrl;

    Database(URI url) throws SQLException {
      // JDBC does not accept a user and a password before the host.
      jdbcUrl = url.toString().replaceFirst("^\\w+://([^/@]*@)?", "jdbc:postgresql://");
      if (url.getUserInfo() != null) {
        String[] parts = url.getUserInfo().split(":", 2);
        properties.setProperty("user", parts[0]);
        properties.setProperty("password", parts.length == 2 ? parts[1] : "");
      }
      // In seconds. register may wait 5 s for a previous owner.
      properties.setProperty("connectTimeout", "5");
      properties.setProperty("socketTimeout", "10");
      // Fails now if the driver is not on the class path.
      DriverManager.getDriver(jdbcUrl);
    }

    @Override
    public void register(Guard tenant) throws SQLException, InterruptedException {
      withConnection(connection -> {
        fence.register(connection, tenant);
        return null;
      });
    }

    @Override
    public long read(String key) throws SQLException, InterruptedException {
      return withConnection(connection -> {
        try (var select = connection.prepareStatement(SELECT)) {
          select.setString(1, GROUP + "/" + key);
          var rows = select.executeQuery();
          return rows.next() ? rows.getLong(1) : 0;
        }
      });
    }

    @Override
    public void write(Guard tenant, long count) throws SQLException, InterruptedException {
      withConnection(connection -> fence.fenced(connection, tenant, fenced -> {
        try (var upsert = fenced.prepareStatement(UPSERT)) {
          upsert.setString(1, GROUP + "/" + tenant.key());
          upsert.setLong(2, count);
          return upsert.executeUpdate();
        }
      }));
    }

    private <T> T withConnection(PostgresFence.Transaction<T> work)
        throws SQLException, InterruptedException {
      if (!connections.tryAcquire(15, TimeUnit.SECONDS)) {
        throw new SQLException("timed out waiting for a database connection");
      }
      try (Connection connection = DriverManager.getConnection(jdbcUrl, properties)) {
        return work.run(connection);
      } finally {
        connections.release();
      }
    }
  }

  private static void call(List<String> keys) throws IOException, InterruptedException {
    onSignal(System.out::flush);
    HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    Duration timeout = Duration.ofMillis(Long.parseLong(TIMEOUT_MS));
    try (Router router = Router.newBuilder(GROUP).setTimeout(timeout).build()) {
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
    String query = "key=" + URLEncoder.encode(key, UTF_8) + "&delay_ms=" + DELAY_MS;
    URI uri = URI.create("http://" + address + "/count?" + query);
    var request = HttpRequest.newBuilder(uri).POST(HttpRequest.BodyPublishers.noBody());
    var response = http.send(
        request.timeout(Duration.ofSeconds(30)).build(), HttpResponse.BodyHandlers.ofString());
    return switch (response.statusCode()) {
      case 200 -> response.body();
      case 421 -> throw new NotOwnerException();
      default -> throw new IllegalStateException(
          address + " responded with " + response.statusCode() + ": " + response.body());
    };
  }

  /** Runs the action on SIGTERM or Ctrl-C, and exits with 0 instead of the JVM's 143 or 130. */
  private static void onSignal(Runnable action) {
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
      action.run();
      Runtime.getRuntime().halt(0);
    }));
  }
}
