package baton.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import baton.client.internal.Effect.Grant;
import baton.client.internal.Json;
import baton.client.internal.Partition;
import java.util.List;
import org.junit.jupiter.api.Test;

class StallsTest {
  private static final long SECOND = 1_000_000_000;

  private final Stalls stalls = new Stalls();

  @Test
  void aReportIsBoundedAndListsFailuresFirst() {
    for (int n = 0; n < 10_200; n++) {
      stalls.noteGrant(grant(n, 1), true);
      if (n >= 10_000) {
        stalls.noteFailure(grant(n, 1), n + " \ud800" + "\u00e9".repeat(200), 0);
      }
    }
    List<Json> entries = report(0, true);
    var sizes = entries.stream().skip(97).map(entry -> entry.list("partitions").size()).toList();
    assertEquals(List.of(1, 102, 9_800), sizes);
    assertEquals("10000 ?" + "\u00e9".repeat(124), entries.get(0).text("error"));
    assertFalse(entries.get(99).has("error"));
  }

  @Test
  void aFailureOutlastsItsGrantUntilACallHasRunLongEnough() {
    stalls.noteFailure(grant(0, 1), "down", 20 * SECOND);
    assertEquals(List.of(), report(0, false));
    stalls.noteGrant(grant(0, 2), false);
    stalls.noteStart(grant(0, 2), 0);
    stalls.noteSuccess(grant(0, 1));
    assertEquals("down", report(39 * SECOND, true).get(0).text("error"));
    assertEquals(List.of(), report(40 * SECOND, true));
  }

  @Test
  void onlyTheFirstFailureCausesAHeartbeat() {
    stalls.isAccepted = true;
    for (int second = 1; second <= 2; second++) {
      stalls.noteFailure(grant(0, 1), "down", 0);
      assertEquals(second == 1, stalls.takeDue(second * SECOND));
    }
  }

  private List<Json> report(long now, boolean hasGrant) {
    stalls.isAccepted = true;
    return new Json(stalls.report(grant -> hasGrant, now)).list();
  }

  private static Grant grant(int number, long token) {
    return new Grant(new Partition("t", number), token, null);
  }
}
