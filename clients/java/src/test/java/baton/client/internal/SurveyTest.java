package baton.client.internal;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import baton.client.internal.Survey.Answer;
import baton.client.internal.Survey.Kind;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** How a client chooses its cluster. The scenarios cover members. */
class SurveyTest {
  private static final long GRACE = 500_000_000;
  private static final Map<String, Answer> ANSWERS = Map.of(
      "a", new Answer(Kind.NAMED, "a"),
      "b", new Answer(Kind.NAMED, "b"),
      "unnamed", new Answer(Kind.UNNAMED, ""),
      "failed", new Answer(Kind.FAILED, "refused"),
      "pending", Answer.PENDING);
  private static final List<Server> SERVERS =
      Stream.of("v", "w", "x", "y", "z").map(host -> Server.parse(host, false)).toList();

  @Test
  void theVerdictsAreAsPinnedInEveryOrder() throws IOException {
    List<String> lines = Files.readAllLines(Path.of("../vectors/cluster-choice.jsonl"));
    assertFalse(lines.isEmpty());
    for (String line : lines) {
      Json pinned = Json.parse(line);
      for (List<String> order : orders(pinned.texts("answers"))) {
        String verdict = Survey.judge(order.stream().map(ANSWERS::get).toList()).name();
        assertEquals(pinned.text("verdict"), verdict.toLowerCase(Locale.ROOT), order::toString);
      }
    }
  }

  @Test
  void theGracePeriodBeginsWhenHalfAgree() throws Failure {
    assertEquals(Machine.NEVER, survey("a", "a").endsAt());
    Survey survey = survey("a", "a", "a", "a");
    assertThrows(Failure.class, () -> survey.conclude(1 + GRACE));
    assertEquals("a", survey.conclude(2 + GRACE));
  }

  @Test
  void aRefusalNamesEveryAddress() {
    Survey survey = survey("a", "unnamed", "failed", "b");
    assertEquals(3 + GRACE, survey.endsAt());
    assertEquals(
        "cannot choose a cluster: v:7600 names cluster a; w:7600 names no cluster; x:7600 does not "
            + "respond (refused); y:7600 names cluster b; z:7600 does not respond (timed out). At "
            + "least half of the addresses must name one cluster, and none another: correct the "
            + "addresses, or set BATON_CLUSTER",
        assertThrows(Failure.class, () -> survey.conclude(3 + GRACE)).getMessage());
  }

  @Test
  void theFirstChoiceStands() {
    Identity identity = new Identity(2, "", text -> {});
    identity.choose("a");
    identity.choose("b");
    assertEquals("a", identity.cluster());
  }

  /** The answers arrive at the times 0, 1 and so on. */
  private static Survey survey(String... words) {
    Survey survey = new Survey(SERVERS);
    for (int i = 0; i < words.length; i++) {
      survey.record(SERVERS.get(i), ANSWERS.get(words[i]), i);
    }
    return survey;
  }

  private static List<List<String>> orders(List<String> words) {
    if (words.isEmpty()) {
      return List.of(List.of());
    }
    List<List<String>> all = new ArrayList<>();
    for (String first : Set.copyOf(words)) {
      List<String> others = new ArrayList<>(words);
      others.remove(first);
      for (List<String> rest : orders(others)) {
        all.add(Stream.concat(Stream.of(first), rest.stream()).toList());
      }
    }
    return all;
  }
}
