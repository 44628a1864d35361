package baton.client.internal;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import baton.client.internal.Effect.Grant;
import baton.client.internal.Effect.Kind;
import java.math.BigInteger;
import java.util.List;
import java.util.stream.IntStream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** A member with 1,000 partitions, whose responses list only the changes. */
class DifferencesTest {
  private final Machine machine = new Machine(
      new Machine.Config(Json.object(), "m", false, 2_000, 1_500), () -> BigInteger.ZERO);

  @BeforeEach
  void join() {
    var grants = IntStream.range(0, 1_000).mapToObj(n -> Json.object("partition", n, "token", 1));
    respond(0, """
        "assignment_revision": 1, "assignment": [{"topic": "t", "partitions": %s}]
        """.formatted(new Json(grants.toList())));
  }

  @Test
  void aRemovalNamesOnlyItsPartition() {
    List<Effect> effects = respond(0, """
        "assignment_revision": 2, "granted": [], "assignment_count": 999,
        "pending_revocation": [{"topic": "t", "partitions": [7]}]""");
    List<Grant> removed = List.of(new Grant(new Partition("t", 7), 1, null));
    assertEquals(List.of(Effect.of(Kind.REVOKE, removed)), effects);
    Json poll = new Json(machine.nextHeartbeat(0).body());
    assertTrue(poll.number("wait_ms") > 0 && poll.is("differences"));
    assertEquals("[{\"topic\":\"t\",\"partitions\":[7]}]", poll.get("owned").toString());
    machine.finished(removed, false, 0);
    Json confirmation = new Json(machine.nextHeartbeat(0).body());
    assertEquals(0, confirmation.number("wait_ms"));
    assertEquals("[]", confirmation.get("owned").toString());
  }

  @Test
  void aWrongCountRenewsNothing() {
    assertEquals(List.of(), respond(1, """
        "assignment_revision": 2, "assignment_count": 1000,
        "granted": [{"topic": "t", "partitions": [{"partition": 1000, "token": 2}]}]"""));
    Json retry = new Json(machine.nextHeartbeat(machine.nextWakeup()).body());
    assertFalse(retry.is("differences"));
    assertEquals(1, retry.number("assignment_revision"));
  }

  private List<Effect> respond(long now, String fields) {
    Json response = Json.parse("""
        {"member_epoch": 1, "heartbeat_interval_ms": 1000, "lease_ms": 10000,
         "accepts": ["obeys_taken", "leaving_ms", "give_up", "differences"], %s}
        """.formatted(fields));
    machine.handleOutcome(machine.nextHeartbeat(now).ticket(), response, null, now);
    return machine.takeEffects();
  }
}
