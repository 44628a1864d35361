package baton.client.internal;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.io.IOException;
import java.lang.ref.Cleaner;
import java.net.URLEncoder;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorCompletionService;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;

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

  /** A node works no longer on a request. */
  private static final long LONGEST_ATTEMPT_MS = 30_000;
  /** A copy of an urgent request goes to the next server after this part of its timeout. */
  private static final int HEDGE_FRACTION = 4;
  /** How long each server has to name its cluster. */
  private static final long SURVEY_TIMEOUT = MILLISECONDS.toNanos(3_000);
  /**
   * The same after a survey that has only timed out. An overloaded node lets a new connection
   * wait this long, and reconnecting would add to its load.
   */
  private static final long PATIENT_SURVEY_TIMEOUT = MILLISECONDS.toNanos(12_000);
  private static final String CLUSTER = "X-Baton-Cluster";
  /** One address can lead to several nodes, so a rejected token gets at least so many attempts. */
  private static final int TOKEN_ATTEMPTS = 8;
  private static final Cleaner CLEANER = Cleaner.create();

  /**
   * A call of the API. A successful response must have the field {@code expected}, if set. Only an
   * administrative change has a {@code ticket}.
   */
  public record Request(
      String method, String path, Object body, long timeoutMs, long connectMs, String expected,
      String ticket) {
    public Request(String method, String path, Object body, long timeoutMs, String expected) {
      this(method, path, body, timeoutMs, timeoutMs, expected, null);
    }

    /** A new connection keeps the first attempt's limit. */
    public Request forAttempt(long limitMs, String ticket) {
      long toConnectMs = Math.min(connectMs, limitMs);
      return new Request(method, path, body, limitMs, toConnectMs, expected, ticket);
    }
  }

  /** One attempt of a call, with its time limit. */
  interface Attempt {
    Json make(long limitMs) throws Failure, InterruptedException;
  }

  private final List<Server> servers;
  private final Credentials credentials;
  private final Consumer<String> warn;
  private final Identity identity;
  private final List<Endpoint> endpoints;
  private final Turns turns;
  /** All attempts of a request were rejected, and none has succeeded since. */
  private volatile boolean isRejected;
  private volatile long surveyTimeout = SURVEY_TIMEOUT;

  /** {@code cluster} is empty unless it is pinned. {@code warn} must not block. */
  public Client(
      List<Server> servers, Credentials credentials, String cluster, Consumer<String> warn) {
    this.servers = servers;
    this.credentials = credentials;
    this.warn = warn;
    turns = new Turns(servers.size());
    identity = new Identity(servers.size(), cluster, warn);
    List<Endpoint> all = servers.stream().map(server -> new Endpoint(server, credentials)).toList();
    endpoints = all;
    CLEANER.register(this, () -> all.forEach(Endpoint::disconnect));
  }

  /** Closes the connections that are not in use. */
  public void disconnect() {
    endpoints.forEach(Endpoint::disconnect);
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

  /** Whether the client has yet to choose a cluster. It has sent no request then. */
  public boolean needsSurvey() {
    return identity.needsSurvey();
  }

  /** Surveys the servers once, unless the cluster is known. It returns or fails by the end. */
  public void tryToChooseCluster(long end) throws Failure, InterruptedException {
    if (!identity.needsSurvey()) {
      return;
    }
    Survey survey = survey(end);
    try {
      String cluster = survey.conclude(Clock.now());
      turns.begin(servers.stream().map(survey::agrees).toList().indexOf(true));
      identity.choose(cluster);
    } catch (Failure refusal) {
      for (int i = 0; i < servers.size(); i++) {
        if (!survey.agrees(servers.get(i))) {
          endpoints.get(i).disconnect();
        }
      }
      surveyTimeout = survey.hasOnlyTimedOut() ? PATIENT_SURVEY_TIMEOUT : SURVEY_TIMEOUT;
      throw refusal;
    }
  }

  /** Repeats a failed survey until the end. */
  void chooseCluster(long end) throws Failure, InterruptedException {
    for (Failure refusal = null; ; Thread.sleep(RETRY_PAUSE_MS)) {
      try {
        tryToChooseCluster(end);
        return;
      } catch (Failure latest) {
        // A survey that was cut short says less than the one before it.
        refusal = refusal == null || Clock.now() < end ? latest : refusal;
      }
      if (NANOSECONDS.toMillis(end - Clock.now()) < RETRY_PAUSE_MS) {
        throw refusal;
      }
    }
  }

  public Replacement replacement() {
    return identity.replacement;
  }

  /** Retries a request that may be carried out twice, until the clock reaches the end. */
  public Json persist(Request r, long end) throws Failure, InterruptedException {
    chooseCluster(end);
    return retry(limitMs -> send(r.forAttempt(limitMs, null), false), r.timeoutMs, end);
  }

  /**
   * The limit of a call's next attempt. It doubles after a timeout, so that a slow cluster answers.
   * An attempt has timed out after nine tenths of its limit, as its ticket then has.
   */
  public static long limitAfterFailure(long limitMs, long began) {
    boolean hasTimedOut = NANOSECONDS.toMillis(Clock.now() - began) >= limitMs * 9 / 10;
    return hasTimedOut ? Math.max(Math.min(2 * limitMs, LONGEST_ATTEMPT_MS), limitMs) : limitMs;
  }

  static Json retry(Attempt attempt, long firstMs, long end) throws Failure, InterruptedException {
    for (long attemptMs = firstMs; ; ) {
      long began = Clock.now();
      long limitMs = Math.min(attemptMs, NANOSECONDS.toMillis(end - began));
      try {
        return attempt.make(Math.max(limitMs, 1));
      } catch (Failure failure) {
        long leftMs = NANOSECONDS.toMillis(end - Clock.now());
        if (!failure.isRetriable() || leftMs < 2 * RETRY_PAUSE_MS) {
          throw failure;
        }
      }
      attemptMs = limitAfterFailure(attemptMs, began);
      Thread.sleep(RETRY_PAUSE_MS);
    }
  }

  /** One attempt. A hedged one also goes to further servers if the first does not answer soon. */
  public Json send(Request request, boolean hedged) throws Failure, InterruptedException {
    tryToChooseCluster(Machine.NEVER);
    for (int left = isRejected ? 1 : Math.max(servers.size(), TOKEN_ATTEMPTS); ; left--) {
      int first = turns.next(request.path);
      try {
        return firstAnswer(request, first, hedged ? servers.size() : 1);
      } catch (Failure failure) {
        if (failure.problem() == null) {
          endpoints.get(first).avoid();
          turns.noteSilence(request.path, first);
        }
        if (!failure.is("UNAUTHENTICATED")) {
          throw failure;
        } else if (left == 1) {
          isRejected = true;
          throw failure;
        }
      }
    }
  }

  private Json firstAnswer(Request request, int first, int copies)
      throws Failure, InterruptedException {
    var answers = new ExecutorCompletionService<Json>(Threads.IO);
    List<Future<Json>> sent = new ArrayList<>();
    long start = System.nanoTime();
    long limit = MILLISECONDS.toNanos(request.connectMs);
    var isConnected = new AtomicBoolean();
    Failure failure = null;
    try {
      for (int failed = 0; failed < copies && System.nanoTime() - start < limit; ) {
        long hedgeAt = sent.size() * limit / HEDGE_FRACTION;
        long next = sent.size() < copies ? Math.min(hedgeAt, limit) : limit;
        Future<Json> answer = answers.poll(start + next - System.nanoTime(), NANOSECONDS);
        if (answer == null && next < limit) {
          int index = (first + sent.size()) % servers.size();
          sent.add(answers.submit(() -> ask(index, request, () -> isConnected.set(true))));
        } else if (answer != null) {
          try {
            return answer.get();
          } catch (ExecutionException e) {
            if (e.getCause() instanceof LinkageError permanent) {
              throw permanent;
            }
            Failure f = e.getCause() instanceof Failure own ? own : noAnswer(first, e.getCause());
            if (f.problem() != null) {
              throw f;
            }
            failure = failure == null ? f : failure;
            failed++;
          }
        }
        if (isConnected.get()) {
          limit = MILLISECONDS.toNanos(request.timeoutMs);
        }
      }
      throw failure != null ? failure : noAnswer(first, "timed out");
    } finally {
      sent.forEach(copy -> copy.cancel(true));
    }
  }

  private Json ask(int index, Request r, Runnable onConnected)
      throws Failure, InterruptedException {
    Server server = servers.get(index);
    Map<String, String> headers = new LinkedHashMap<>();
    String token = credentials.token(warn);
    if (!token.isEmpty()) {
      headers.put("Authorization", "Bearer " + token);
    }
    if (!identity.cluster().isEmpty()) {
      headers.put(CLUSTER, identity.cluster());
    }
    if (r.ticket != null) {
      headers.put("X-Baton-Ticket", r.ticket);
    }
    String body = r.body == null ? "" : new Json(r.body).toString();
    Reply reply;
    try {
      reply = endpoints.get(index).send(r.method, r.path, headers, body, onConnected);
    } catch (IOException e) {
      throw noAnswer(index, e.getMessage() == null ? e : e.getMessage());
    }
    Json json = reply.json();
    boolean isSuccess = reply.status() / 100 == 2;
    if (json == null || (isSuccess && r.expected != null && !json.has(r.expected))) {
      throw new Failure("no answer from " + server + ": HTTP " + reply.status()
          + " from a proxy or another server, not from Baton");
    }
    try {
      identity.check(server, reply.header(CLUSTER), isSuccess);
    } catch (Failure foreign) {
      endpoints.get(index).closeIdle();
      throw foreign;
    }
    turns.noteAnswer(r.path, index, chooseNext(index, reply), isSuccess);
    if (!isSuccess) {
      throw new Failure(json);
    }
    return json;
  }

  /** Returns the server for the next request, given a node's response. */
  private int chooseNext(int index, Reply reply) {
    int next = (index + 1) % servers.size();
    if (reply.status() == 401) {
      endpoints.get(index).avoid();
      return next;
    }
    // An overloaded node works, and a new connection would add to its load.
    boolean hasFailed = reply.status() >= 500 && !Strain.isOverload(reply.json());
    if (hasFailed) {
      endpoints.get(index).disconnect();
    } else {
      isRejected = false;
    }
    for (int i = 0; i < servers.size(); i++) {
      if (servers.get(i).host().equals(reply.header("X-Baton-Leader"))
          && servers.get(i).scheme().equals(servers.get(index).scheme())
          && !endpoints.get(i).isAvoided()) {
        return i;
      }
    }
    return hasFailed ? next : index;
  }

  private Failure noAnswer(int index, Object why) {
    return new Failure("no answer from " + servers.get(index) + ": " + why);
  }

  /** Asks all servers for their cluster at the same time. */
  private Survey survey(long end) throws InterruptedException {
    Survey survey = new Survey(servers);
    var answers = new ExecutorCompletionService<Survey.Answer>(Threads.IO);
    Map<Future<Survey.Answer>, Server> asked = new HashMap<>();
    long limit = Clock.now() + surveyTimeout;
    try {
      for (int i = 0; i < servers.size(); i++) {
        Endpoint endpoint = endpoints.get(i);
        asked.put(answers.submit(() -> askForCluster(endpoint)), servers.get(i));
      }
      while (true) {
        long until = Math.min(survey.endsAt(), end);
        // An answer that has arrived counts, however late this thread gets to run.
        var answer = answers.poll(Math.min(until, limit) - Clock.now(), NANOSECONDS);
        if (answer != null) {
          survey.record(asked.get(answer), resultOf(answer), Clock.now());
        } else if (Clock.now() >= limit) {
          survey.timeOut(Clock.now());
          return survey;
        } else if (Clock.now() >= until) {
          return survey;
        }
      }
    } finally {
      asked.keySet().forEach(answer -> answer.cancel(true));
    }
  }

  private static Survey.Answer askForCluster(Endpoint endpoint)
      throws IOException, InterruptedException {
    String named = endpoint.send("GET", "/healthz", Map.of(), "", () -> {}).header(CLUSTER);
    return new Survey.Answer(named.isEmpty() ? Survey.Kind.UNNAMED : Survey.Kind.NAMED, named);
  }

  private static Survey.Answer resultOf(Future<Survey.Answer> answer) throws InterruptedException {
    try {
      return answer.get();
    } catch (ExecutionException e) {
      Throwable cause = e.getCause();
      if (cause instanceof LinkageError permanent) {
        throw permanent;
      }
      String reason = cause.getMessage() == null ? cause.toString() : cause.getMessage();
      return new Survey.Answer(Survey.Kind.FAILED, reason);
    }
  }
}
