package baton.client.internal;

import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.Map;
import java.util.function.Consumer;

/**
 * Decides which cluster a client belongs to.
 *
 * <p>An address can lead to another cluster, for example after it was reused. So a client chooses
 * one cluster in a {@link Survey} and names it in every request, and nodes of other clusters refuse
 * these requests. A node whose cluster is still forming names no cluster (the empty string here),
 * and is accepted.
 */
final class Identity {
  final Replacement replacement;
  private final int size;
  private final boolean isPinned;
  private final Consumer<String> warn;
  /** The servers that have named another cluster since this one last served a request. */
  private final Map<Server, String> votes = new HashMap<>();
  /** The other cluster that each server has named last. */
  private final Map<Server, String> foreign = new HashMap<>();
  private String cluster;

  Identity(int size, String pinned, Consumer<String> warn) {
    this.size = size;
    this.warn = warn;
    replacement = new Replacement(size);
    cluster = pinned;
    isPinned = !pinned.isEmpty();
  }

  synchronized String cluster() {
    return cluster;
  }

  synchronized boolean needsSurvey() {
    return cluster.isEmpty() && size > 1;
  }

  synchronized boolean followMajority() {
    String named = mostFrequent(votes.values());
    if (isPinned || 2 * Collections.frequency(votes.values(), named) <= size) {
      return false;
    }
    cluster = named;
    votes.clear();
    foreign.clear();
    warn.accept("most addresses lead to cluster " + named + " now, so this process joins it");
    return true;
  }

  /** Takes the result of a survey, unless another one has ended first. */
  synchronized void choose(String named) {
    if (cluster.isEmpty()) {
      cluster = named;
    }
  }

  /** Fails for a response of another cluster, which has executed nothing. */
  synchronized void check(Server server, String named, boolean isSuccess) throws Failure {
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
