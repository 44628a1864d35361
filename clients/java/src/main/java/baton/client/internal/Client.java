package baton.client.internal;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.io.IOException;
import java.net.ConnectException;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpTimeoutException;
import java.nio.channels.UnresolvedAddressException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorCompletionService;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import javax.net.ssl.SSLException;

/**
 * Sends requests to the server that answered last, and to the next one after a failure.
 *
 * <p>Responses name the leader of the group. The client goes there only if the user has given this
 * address: a load balancer may stand in front of nodes that clients cannot reach.
 */
public final class Client {
  /** The usual time limit of a request. */
  public static final long ATTEMPT_MS = 1_500;
  public static final long RETRY_PAUSE_MS = 200;

  private static final long HEDGE_DELAY = MILLISECONDS.toNanos(150);
  private static final long SURVEY_MS = 500;
  /** The first request of a JVM loads the classes of HTTP and TLS, which can take a second. */
  private static final long SURVEY_FIRST_MS = 2_000;
  private static final String CLUSTER = "X-Baton-Cluster";

  /** A call of the API. A successful response must have the field {@code expected}, if set. */
  public record Request(String method, String path, Object body, long timeoutMs, String expected) {}

  private final List<Server> servers;
  private final Credentials credentials;
  private final Consumer<String> warn;
  private final Identity identity;
  private final HttpClient http;
  private final AtomicInteger turn = new AtomicInteger();

  /** {@code cluster} is empty unless it is pinned. {@code warn} must not block. */
  public Client(
      List<Server> servers, Credentials credentials, String cluster, Consumer<String> warn) {
    this.servers = servers;
    this.credentials = credentials;
    this.warn = warn;
    identity = new Identity(servers.size(), cluster, warn);
    // HTTP/1.1 without a proxy, because a node takes a closed connection for a crash.
    HttpClient.Builder builder = HttpClient.newBuilder()
        .version(HttpClient.Version.HTTP_1_1)
        .proxy(HttpClient.Builder.NO_PROXY)
        .executor(Threads.IO);
    http = (credentials.tls == null ? builder : builder.sslContext(credentials.tls)).build();
  }

  public static String escape(String text) {
    return URLEncoder.encode(text, UTF_8).replace("+", "%20");
  }

  public static String groupPath(String group) {
    return "/v1/groups/" + escape(group);
  }

  /** Moves to a cluster that most servers name, and returns whether it has. Not under a lease. */
  public boolean followMajority() {
    return identity.followMajority();
  }

  /** Retries a request that may be carried out twice, until the lease clock reaches the end. */
  public Json persist(Request r, long end) throws Failure, InterruptedException {
    while (true) {
      long limitMs = Math.min(r.timeoutMs, NANOSECONDS.toMillis(end - Clock.now()));
      try {
        return send(new Request(r.method, r.path, r.body, Math.max(limitMs, 1), r.expected), false);
      } catch (Failure failure) {
        long leftMs = NANOSECONDS.toMillis(end - Clock.now());
        if (!failure.isRetriable() || leftMs < 2 * RETRY_PAUSE_MS) {
          throw failure;
        }
      }
      Thread.sleep(RETRY_PAUSE_MS);
    }
  }

  /** One attempt. A hedged one also goes to further servers if the first does not answer soon. */
  public Json send(Request request, boolean hedged) throws Failure, InterruptedException {
    if (identity.needsSurvey()) {
      survey();
    }
    int first = turn.get();
    try {
      return firstAnswer(request, first, hedged ? servers.size() : 1);
    } catch (Failure failure) {
      if (failure.problem() == null) {
        skip(first);
      }
      throw failure;
    }
  }

  private Json firstAnswer(Request request, int first, int copies)
      throws Failure, InterruptedException {
    var answers = new ExecutorCompletionService<Json>(Threads.IO);
    List<Future<Json>> sent = new ArrayList<>();
    long start = System.nanoTime();
    long limit = MILLISECONDS.toNanos(request.timeoutMs);
    Failure failure = null;
    try {
      for (int failed = 0; failed < copies && System.nanoTime() - start < limit; ) {
        long next = sent.size() < copies ? Math.min(sent.size() * HEDGE_DELAY, limit) : limit;
        Future<Json> answer = answers.poll(start + next - System.nanoTime(), NANOSECONDS);
        if (answer == null && next < limit) {
          int index = (first + sent.size()) % servers.size();
          sent.add(answers.submit(() -> ask(index, request)));
        } else if (answer != null) {
          try {
            return answer.get();
          } catch (ExecutionException e) {
            Failure f = e.getCause() instanceof Failure own ? own : noAnswer(first, e.getCause());
            if (f.problem() != null) {
              throw f;
            }
            failure = failure == null ? f : failure;
            failed++;
          }
        }
      }
      throw failure != null ? failure : noAnswer(first, new HttpTimeoutException(""));
    } finally {
      sent.forEach(copy -> copy.cancel(true));
    }
  }

  private Json ask(int index, Request r) throws Failure, InterruptedException {
    Server server = servers.get(index);
    HttpRequest.Builder request = HttpRequest.newBuilder(server.uri(r.path))
        .timeout(Duration.ofMillis(r.timeoutMs))
        .header("Content-Type", "application/json")
        .method(r.method, BodyPublishers.ofString(r.body == null ? "" : "" + new Json(r.body)));
    String token = credentials.token(warn);
    if (!token.isEmpty()) {
      request.header("Authorization", "Bearer " + token);
    }
    if (!identity.cluster().isEmpty()) {
      request.header(CLUSTER, identity.cluster());
    }
    Reply reply = exchange(index, request);
    if (reply.status() == 401 && !credentials.token(warn).equals(token)) {
      throw new Failure("no answer from " + server + ": the API token was rotated meanwhile");
    }
    Json json = reply.json();
    boolean isSuccess = reply.status() / 100 == 2;
    if (json == null || (isSuccess && r.expected != null && !json.has(r.expected))) {
      throw new Failure("no answer from " + server + ": HTTP " + reply.status()
          + " from a proxy or another server, not from Baton");
    }
    identity.check(server, reply.header(CLUSTER), isSuccess);
    String named = reply.header("X-Baton-Leader");
    servers.stream()
        .filter(s -> s.host().equals(named) && s.scheme().equals(server.scheme()))
        .findFirst()
        .ifPresentOrElse(leader -> turn.set(servers.indexOf(leader)), () -> {
          if (reply.status() >= 500) {
            skip(index);
          }
        });
    if (!isSuccess) {
      throw new Failure(json);
    }
    return json;
  }

  private Reply exchange(int index, HttpRequest.Builder request)
      throws Failure, InterruptedException {
    Reply reply = new Reply();
    try {
      // Not sendAsync, which completes on the common pool.
      http.send(request.build(), reply::start);
    } catch (IOException e) {
      if (!reply.isComplete()) {
        throw noAnswer(index, e);
      }
    }
    return reply;
  }

  /** The exceptions of java.net.http often have no message. */
  private Failure noAnswer(int index, Throwable error) {
    String why = error instanceof HttpTimeoutException ? "timed out" : error.toString();
    for (Throwable cause = error; cause != null; cause = cause.getCause()) {
      if (cause instanceof UnresolvedAddressException) {
        why = "the host name is unknown";
      } else if (cause instanceof SSLException) {
        why = "TLS failed, check the certificate and the CA: " + cause.getMessage();
      } else if (cause == error && cause instanceof ConnectException) {
        why = cause.getMessage() == null ? "connection refused or unreachable" : cause.getMessage();
      }
    }
    return new Failure("no answer from " + servers.get(index) + ": " + why);
  }

  /** Asks all servers for their cluster at the same time. */
  private void survey() throws InterruptedException {
    List<FutureTask<Reply>> replies = new ArrayList<>();
    for (Server server : servers) {
      var request = HttpRequest.newBuilder(server.uri("/healthz"));
      replies.add(new FutureTask<>(() -> exchange(servers.indexOf(server), request)));
    }
    Map<Server, String> answers = new LinkedHashMap<>();
    try {
      replies.forEach(Threads.IO::execute);
      long end = System.nanoTime() + MILLISECONDS.toNanos(SURVEY_FIRST_MS);
      while (end - System.nanoTime() > 0 && replies.stream().noneMatch(Future::isDone)) {
        Thread.sleep(5);
      }
      end = System.nanoTime() + MILLISECONDS.toNanos(SURVEY_MS);
      for (int i = 0; i < servers.size(); i++) {
        try {
          Reply reply = replies.get(i).get(end - System.nanoTime(), NANOSECONDS);
          if (reply.status() == 200) {
            answers.put(servers.get(i), reply.header(CLUSTER));
          }
        } catch (ExecutionException | TimeoutException e) {
          // A server that is down has no vote.
        }
      }
    } finally {
      replies.forEach(reply -> reply.cancel(true));
    }
    identity.choose(answers);
  }

  private void skip(int index) {
    turn.compareAndSet(index, (index + 1) % servers.size());
  }
}
