package baton.client.internal;

import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** The keys' values. A response omits those that the member already has. */
final class Values {
  /** A value belongs to one token, or to the id of one preparation. */
  private record Value(long number, String text) {}

  private Map<Partition, Value> granted = new HashMap<>();
  private Map<Partition, Value> upcoming = Map.of();

  /** Takes the values of a newer response, and forgets those that have gone. */
  void take(Json response) {
    // A difference has the values of all its grants.
    Map<Partition, Value> known = Map.of();
    if (response.has("assignment")) {
      known = granted;
      granted = new HashMap<>();
    } else {
      Partition.withdrawn(response).forEach(granted::remove);
    }
    store(Partition.grantedTopics(response), "token", known, granted);
    known = upcoming;
    upcoming = new HashMap<>();
    store(response.list("upcoming"), "id", known, upcoming);
  }

  /** The value of a grant in the newest assignment, or null. */
  String ofGrant(Partition partition, long token) {
    return find(granted, partition, token);
  }

  /** The value of a key to prepare, or null. */
  String ofPreparation(Partition partition, long id) {
    return find(upcoming, partition, id);
  }

  private static void store(
      List<Json> topics, String field, Map<Partition, Value> known, Map<Partition, Value> kept) {
    for (Json topic : topics) {
      for (Json x : topic.list("partitions")) {
        Partition p = Partition.of(topic, x);
        String text = x.has("value") ? x.text("value") : find(known, p, x.number(field));
        if (text != null) {
          kept.put(p, new Value(x.number(field), text));
        }
      }
    }
  }

  private static String find(Map<Partition, Value> values, Partition partition, long number) {
    Value value = values.get(partition);
    return value != null && value.number == number ? value.text : null;
  }
}
