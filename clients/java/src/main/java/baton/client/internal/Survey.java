package baton.client.internal;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.stream.Collectors.joining;

import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * One round of asking all addresses for their cluster. A client may choose a cluster if at least
 * half of them name it, and none names another. The verdicts are pinned in
 * clients/vectors/cluster-choice.jsonl.
 */
final class Survey {
  /** How long pending addresses get to dissent, or to complete the message of a refusal. */
  private static final long GRACE = MILLISECONDS.toNanos(500);

  enum Verdict { CHOOSE, GRACE, ASK, REFUSE }

  enum Kind { NAMED, UNNAMED, FAILED, PENDING }

  /** {@code text} is the cluster's id, or the reason of the failure. */
  record Answer(Kind kind, String text) {
    static final Answer PENDING = new Answer(Kind.PENDING, "timed out");
    static final Answer TIMED_OUT = new Answer(Kind.FAILED, "timed out");

    String describe() {
      return switch (kind) {
        case NAMED -> "names cluster " + text;
        case UNNAMED -> "names no cluster";
        case FAILED, PENDING -> "does not respond (" + text + ")";
      };
    }
  }

  private final Map<Server, Answer> answers = new LinkedHashMap<>();
  private Verdict verdict = Verdict.ASK;
  private long endsAt = Machine.NEVER;

  Survey(List<Server> servers) {
    servers.forEach(server -> answers.put(server, Answer.PENDING));
  }

  static Verdict judge(Collection<Answer> answers) {
    List<String> named = namedClusters(answers);
    boolean isComplete = !answers.contains(Answer.PENDING);
    if (Set.copyOf(named).size() > 1) {
      return Verdict.REFUSE;
    } else if (2 * named.size() >= answers.size()) {
      return isComplete ? Verdict.CHOOSE : Verdict.GRACE;
    }
    return isComplete ? Verdict.REFUSE : Verdict.ASK;
  }

  /** When to stop waiting for pending answers. */
  long endsAt() {
    return endsAt;
  }

  void record(Server server, Answer answer, long now) {
    answers.put(server, answer);
    Verdict former = verdict;
    verdict = judge(answers.values());
    if (!answers.containsValue(Answer.PENDING)) {
      endsAt = now;
    } else if (verdict != former) {
      endsAt = now + GRACE;
    }
  }

  /** Counts the pending addresses as failed. */
  void timeOut(long now) {
    for (Server server : List.copyOf(answers.keySet())) {
      if (answers.get(server).kind == Kind.PENDING) {
        record(server, Answer.TIMED_OUT, now);
      }
    }
  }

  /**
   * Whether a server has named a cluster, and no other server disagrees. Its connection is then
   * worth keeping: an overloaded node lets new ones wait.
   */
  boolean agrees(Server server) {
    return answers.get(server).kind == Kind.NAMED
        && Set.copyOf(namedClusters(answers.values())).size() == 1;
  }

  /** Whether every server has named a cluster or timed out. */
  boolean hasOnlyTimedOut() {
    return answers.values().stream()
        .allMatch(answer -> answer.kind == Kind.NAMED || answer.equals(Answer.TIMED_OUT));
  }

  /** Returns the cluster to choose. Fails after a refusal, and before {@link #endsAt}. */
  String conclude(long now) throws Failure {
    if (verdict != Verdict.REFUSE && now >= endsAt) {
      return namedClusters(answers.values()).get(0);
    }
    String findings = answers.entrySet().stream()
        .map(entry -> entry.getKey() + " " + entry.getValue().describe())
        .collect(joining("; "));
    throw new Failure("cannot choose a cluster: " + findings + ". At least half of the addresses "
        + "must name one cluster, and none another: correct the addresses, or set BATON_CLUSTER");
  }

  private static List<String> namedClusters(Collection<Answer> answers) {
    return answers.stream().filter(a -> a.kind == Kind.NAMED).map(Answer::text).toList();
  }
}
