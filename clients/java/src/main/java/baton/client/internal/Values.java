package baton.client.internal;

import java.util.HashMap;
import java.util.Map;

/** The keys' values in the newest assignment. A response omits those that the member has. */
final class Values {
  /** A partition with a token, or with the id of a preparation. */
  private record Id(Partition partition, long number) {}

  private Map<Id, String> known = Map.of();

  /** Takes the values of a newer assignment, and forgets those that it does not need. */
  void take(Json response) {
    Map<Id, String> all = new HashMap<>();
    Map.of("assignment", "token", "upcoming", "id").forEach((field, number) -> {
      for (Json topic : response.list(field)) {
        for (Json x : topic.list("partitions")) {
          Id id = new Id(Partition.of(topic, x), x.number(number));
          String value = x.has("value") ? x.text("value") : known.get(id);
          if (value != null) {
            all.put(id, value);
          }
        }
      }
    });
    known = all;
  }

  /** The value for this token or preparation id, or null. */
  String get(Partition partition, long number) {
    return known.get(new Id(partition, number));
  }
}
