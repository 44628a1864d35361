package baton.client.internal;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import baton.client.internal.Effect.Grant;
import baton.client.internal.Effect.Kind;
import java.math.BigInteger;
import java.util.ArrayDeque;
import java.util.Collections;
import java.util.List;
import java.util.Queue;
import org.junit.jupiter.api.Test;

/** Jumps of the wall clock. The scenarios step that of a whole worker. */
class JumpsTest {
  private static final long MS = 1_000_000;
  private static final long S = 1_000 * MS;

  private final Machine machine = new Machine(
      new Machine.Config(Json.object(), "m", false, 2_000, 1_500), () -> BigInteger.ZERO);
  /** Both clocks advance by the next of these before each reading. */
  private final Queue<Long> pauses = new ArrayDeque<>();
  private long time;
  private long lead = 1_000 * S;

  @Test
  void onlyForwardJumpsAreSummed() {
    Jumps jumps = new Jumps(this::now, () -> now() + lead);
    long[][] totals = {{50, 0}, {1, 51}, {-3_600_000, 51}, {20_000, 20_051}, {-50, 20_051}};
    for (long[] stepAndTotal : totals) {
      lead += stepAndTotal[0] * MS;
      assertEquals(stepAndTotal[1] * MS, jumps.total());
    }
  }

  @Test
  void aPauseBetweenTwoReadingsIsNoJump() {
    for (long step : List.of(0L, -S, S)) {
      for (int readings = 0; readings < 6; readings++) {
        Jumps jumps = new Jumps(this::now, () -> now() + lead);
        lead += step;
        pauses.addAll(List.of(0L, S));
        pauses.addAll(Collections.nCopies(readings, 0L));
        pauses.add(S);
        for (int call = 0; call < 5; call++) {
          assertEquals(Math.max(step, 0), jumps.total());
        }
      }
    }
  }

  @Test
  void aJumpMovesTheDeadlineTheCapsAndTheHeartbeatInFlight() {
    machine.handleOutcome(machine.nextHeartbeat(0).ticket(), response(1, "", 0, 1), null, 0);
    assertNotEquals(0L, machine.nextHeartbeat(0).body().get("wait_ms"));
    machine.takeEffects();

    machine.noteJumps(3 * S, S);
    assertEquals(7 * S, machine.nextWakeup());
    Machine.Heartbeat heartbeat = machine.nextHeartbeat(S);
    assertEquals(0L, heartbeat.body().get("wait_ms"));

    machine.noteJumps(5 * S, S);
    machine.handleOutcome(heartbeat.ticket(), response(2, "1", 0), null, S);
    machine.noteJumps(6 * S, S);
    machine.tick(4 * S);
    machine.tick(8 * S);
    List<Grant> kept = List.of(new Grant(new Partition("t", 0), 1, null));
    List<Grant> taken = List.of(new Grant(new Partition("t", 1), 1, null));
    assertEquals(
        List.of(
            Effect.of(Kind.CAP, taken, 5 * S, null),
            Effect.of(Kind.LEASE, List.of(), 9 * S, null),
            Effect.of(Kind.REVOKE, taken),
            Effect.of(Kind.LOSE, taken, 4 * S, "taken"),
            Effect.of(Kind.LOSE, kept, 8 * S, "lapsed")),
        machine.takeEffects());
  }

  @Test
  void aJumpDoesNotShortenThePauseBeforeAJoin() {
    machine.handleOutcome(machine.nextHeartbeat(0).ticket(), null, null, 0);
    long due = machine.nextWakeup();
    machine.noteJumps(S, 0);
    assertNotEquals(0, due);
    assertEquals(due, machine.nextWakeup());
  }

  private long now() {
    time += pauses.isEmpty() ? 0 : pauses.remove();
    return time;
  }

  private static Json response(long revision, String taken, Integer... assigned) {
    var grants = List.of(assigned).stream().map(p -> Json.object("partition", p, "token", 1));
    return Json.parse("""
        {"member_epoch": 1, "heartbeat_interval_ms": 1000, "lease_ms": 10000,
         "assignment_revision": %d, "assignment": [{"topic": "t", "partitions": %s}],
         "taken": [%s]}"""
        .formatted(revision, new Json(grants.toList()),
            taken.isEmpty() ? "" : "{\"topic\": \"t\", \"partitions\": [" + taken + "]}"));
  }
}
