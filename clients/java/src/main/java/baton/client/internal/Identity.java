package baton.client.internal;

import java.time.Duration;
import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;

/**
 * Decides which cluster a client belongs to.
 *
 * <p>An address can lead to another cluster, for example after it was reused. So a client chooses
 * one cluster and names it in every request, and nodes of other clusters refuse these requests.
 * A node whose cluster is still forming names no cluster (the empty string here), and is accepted.
 *
 * <p>If most addresses were silent, the choice may be wrong, so a member asks again. If most then
 * name another cluster, it uses only those addresses. It then stops its partitions and joins that
 * cluster.
 */
final class Identity {
  private static final Duration RECHECK_INTERVAL = Duration.ofSeconds(2);
  /** An address that is silent for longer may be out of use, and later lead to another cluster. */
  private static final Duration RECHECK_PERIOD = Duration.ofMinutes(5);

  final Replacement replacement;
  private final int size;
  private final boolean isPinned;
  private final Consumer<String> warn;
  /** The servers that have named another cluster since this one last served a request. */
  private final Map<Server, String> votes = new HashMap<>();
  /** The other cluster that each server has named last. */
  private final Map<Server, String> foreign = new HashMap<>();
  private String cluster;
  private boolean needsSurvey;
  /** When to repeat the survey, while fewer than half of the servers have named the cluster. */
  private long recheckAt;
  private long recheckUntil;
  /** The majority that has named another cluster in a survey, if there is one. */
  private List<Server> outvotedBy = List.of();

  Identity(int size, String pinned, Consumer<String> warn) {
    this.size = size;
    this.warn = warn;
    replacement = new Replacement(size);
    cluster = pinned;
    isPinned = !pinned.isEmpty();
    needsSurvey = !isPinned && size > 1;
  }

  synchronized String cluster() {
    return cluster;
  }

  synchronized boolean needsSurvey() {
    return needsSurvey;
  }

  synchronized boolean followMajority() {
    String named = mostFrequent(votes.values());
    if (isPinned || 2 * Collections.frequency(votes.values(), named) <= size) {
      return false;
    }
    cluster = named;
    votes.clear();
    foreign.clear();
    outvotedBy = List.of();
    warn.accept("most addresses lead to cluster " + named + " now, so this process joins it");
    return true;
  }

  /** Takes the cluster that most servers name; in a tie, that of the earliest one. */
  synchronized void choose(Map<Server, String> answers) {
    if (cluster.isEmpty()) {
      recheckUntil = Clock.after(RECHECK_PERIOD);
    }
    if (needsSurvey && !answers.isEmpty()) {
      needsSurvey = false;
      cluster = mostFrequent(answers.values());
    }
    answers.forEach((server, named) -> {
      if (!named.isEmpty() && !cluster.isEmpty() && !named.equals(cluster)) {
        recordForeign(server, named);
      }
    });
    if (cluster.isEmpty()) {
      return;
    }
    for (String named : answers.values()) {
      var voters = answers.keySet().stream().filter(s -> answers.get(s).equals(named)).toList();
      if (named.equals(cluster) && 2 * voters.size() >= size) {
        recheckUntil = 0;
      } else if (!named.isEmpty() && 2 * voters.size() > size) {
        outvotedBy = voters;
      }
    }
  }

  /** Whether the caller must repeat the survey now. */
  synchronized boolean takeRecheck() {
    if (cluster.isEmpty() || Clock.now() < recheckAt || Clock.now() >= recheckUntil) {
      return false;
    }
    recheckAt = Clock.after(RECHECK_INTERVAL);
    return true;
  }

  /** Whether the server must not get a request. */
  synchronized boolean isOutvoted(Server server) {
    return !outvotedBy.isEmpty() && !outvotedBy.contains(server);
  }

  /** Fails for a response of another cluster, which has executed nothing. */
  synchronized void check(Server server, String named, boolean isSuccess) throws Failure {
    needsSurvey &= named.isEmpty() && !isSuccess;
    if (cluster.isEmpty()) {
      cluster = named;
    }
    if (!named.isEmpty() && !named.equals(cluster)) {
      replacement.record(server, named, Clock.now());
      throw new Failure(recordForeign(server, named));
    }
    replacement.clear();
    if (named.isEmpty()) {
      return;
    }
    if (outvotedBy.contains(server)) {
      outvotedBy = List.of();
    }
    foreign.remove(server);
    votes.remove(server);
    if (isSuccess) {
      votes.clear();
    }
  }

  private String recordForeign(Server server, String named) {
    String message = server + " leads to cluster " + named + ", not to cluster " + cluster
        + ", so it is not used";
    if (!named.equals(foreign.put(server, named))) {
      warn.accept(message);
    }
    votes.put(server, named);
    return message;
  }

  private static String mostFrequent(Collection<String> names) {
    return names.stream()
        .min(Comparator.comparingInt(name -> -Collections.frequency(names, name)))
        .orElse("");
  }
}
