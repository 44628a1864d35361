package baton.client.internal;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import baton.client.internal.Effect.Grant;
import java.io.FileInputStream;
import java.io.IOException;
import java.math.BigInteger;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Queue;
import java.util.zip.GZIPInputStream;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Replays recorded runs of the Rust library's state machine. */
class MachineTest {
  private static final long MS = 1_000_000;

  private final Queue<Json> draws = new ArrayDeque<>();
  private Machine machine;

  @ParameterizedTest
  @ValueSource(strings = {
      "member", "member-partitions", "member-upcoming", "member-values", "member-errors",
      "member-differences"})
  void stepsEqualThoseOfTheRustLibrary(String name) throws IOException {
    try (var in = new GZIPInputStream(new FileInputStream("../vectors/" + name + ".jsonl.gz"))) {
      List<String> walks = new String(in.readAllBytes(), UTF_8).lines().toList();
      assertFalse(walks.isEmpty());
      walks.forEach(walk -> replay(Json.parse(walk)));
    }
  }

  private void replay(Json walk) {
    Json c = walk.get("config");
    Map<String, Object> join = Json.object("subscribed_topics", c.texts("topics"));
    for (String name : List.of("assignor", "instance_id", "rack", "predecessor_dead",
        "rebalance_timeout_ms", "address", "keys", "prepares", "max_partitions")) {
      join.put(name, c.get(name).value());
    }
    draws.addAll(walk.list("random"));
    var config = new Machine.Config(join, c.text("member_id"), c.is("member_id_is_random"),
        c.number("long_poll_ms"), c.number("request_timeout_ms"));
    machine = new Machine(config, () -> BigInteger.valueOf(draws.remove().number()));
    for (Json step : walk.list("steps")) {
      draws.addAll(step.list("random"));
      Object returned = carryOut(step, step.number("now"));
      List<Effect> taken = machine.takeEffects();
      Object effects = taken.stream().map(this::recorded).toList();
      List<String> values = taken.stream()
          .filter(effect -> effect.kind() == Effect.Kind.GRANT)
          .flatMap(effect -> effect.grants().stream().map(Grant::value))
          .filter(Objects::nonNull)
          .toList();
      assertEquals(step.texts("values"), values, () -> "seed " + walk.number("seed") + ": " + step);
      long wakeup = step.has("wakeup") ? step.number("wakeup") : Machine.NEVER;
      assertEquals(
          Arrays.asList(plain(step.get("returns").value()), step.get("effects").value(), wakeup,
              step.is("can_leave"), 0),
          Arrays.asList(plain(returned), plain(effects), machine.nextWakeup(), machine.canLeave(),
              draws.size()),
          () -> "seed " + walk.number("seed") + ": " + step);
    }
  }

  private Object carryOut(Json s, long now) {
    Json outcome = s.get("outcome");
    switch (s.text("do")) {
      case "tick" -> machine.tick(now);
      case "heartbeat" -> {
        Machine.Heartbeat h = machine.nextHeartbeat(now);
        return h == null ? null : Json.object("ticket", h.ticket(), "timeout_ms", h.timeoutMs(),
            "member_id", machine.memberId(), "hedged", h.hedged(), "body", h.body());
      }
      case "response" -> machine.handleOutcome(s.number("ticket"),
          outcome.has("response") ? outcome.get("response") : null,
          outcome.has("problem") ? outcome.get("problem") : null, now);
      case "finished" -> machine.finished(s.list("granted").stream().map(this::grant).toList(),
          "lost".equals(s.text("callback")), now);
      case "give_up" -> {
        return machine.giveUp(grant(s.get("granted")), s.text("reason"), s.is("ended"), now);
      }
      case "prepared" -> {
        Grant g = grant(s.get("preparation"));
        machine.prepared(g.partition(), g.token(), s.text("error"), now);
      }
      case "hand_over" ->
          machine.handOver(s.number("can_work_ms") * MS, s.number("finish_ms") * MS, now);
      default -> {
        if (s.has("can_work_ms")) {
          machine.leaveWithin(s.number("can_work_ms") * MS, now);
        } else {
          machine.leave();
        }
      }
    }
    return null;
  }

  private Grant grant(Json triple) {
    List<Json> x = triple.list();
    var partition = new Partition((String) x.get(0).value(), (int) x.get(1).number());
    return new Grant(partition, x.get(2).number(), null);
  }

  /** An effect in the form of the vectors. */
  private List<Object> recorded(Effect e) {
    List<Object> items = new ArrayList<>();
    for (Grant g : e.grants()) {
      items.add(List.of(g.partition().topic(), g.partition().number(), g.token()));
    }
    for (Effect.Preparation p : e.preparations()) {
      List<Object> item = Arrays.asList(
          p.partition().topic(), p.partition().number(), p.id(), p.key(), p.standby(), p.from(),
          p.value());
      int length = e.kind() != Effect.Kind.PREPARE ? 3 : p.value() == null ? 6 : 7;
      items.add(item.subList(0, length));
    }
    String kind = e.kind().name().toLowerCase(Locale.ROOT);
    return switch (e.kind()) {
      case JOINED -> List.of(kind);
      case LEASE -> List.of(kind, e.at());
      case REFUSED -> List.of(kind, e.reason());
      case INCARNATION -> List.of(kind, machine.memberId(), machine.incarnation());
      case LOSE -> List.of(kind, items, e.reason(), e.at());
      case CAP -> List.of(kind, items, e.at());
      default -> List.of(kind, items);
    };
  }

  /** A value as parsed JSON, and a heartbeat without the fields that have their default. */
  private static Object plain(Object value) {
    Json json = Json.parse(new Json(value).toString());
    if (json.get("body").value() instanceof Map<?, ?> body) {
      body.values().removeIf(field -> field == null || field.equals(false));
    }
    return json.value();
  }
}
