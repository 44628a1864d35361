package baton.client.internal;

import java.util.HashSet;
import java.util.List;
import java.util.Set;

/** A partition of a topic. */
public record Partition(String topic, int number) implements Comparable<Partition> {
  /** The topic whose partitions are the keys of a group. */
  public static final String KEYS = "@keys";

  /** An entry in the list of a topic, in a response. */
  static Partition of(Json topic, Json entry) {
    return new Partition(topic.text("topic"), (int) entry.number("partition"));
  }

  /** The partitions in some fields of a response. */
  static Set<Partition> listed(Json response, String... fields) {
    Set<Partition> all = new HashSet<>();
    for (String field : fields) {
      for (Json topic : response.list(field)) {
        List<Json> numbers = topic.list("partitions");
        numbers.forEach(n -> all.add(new Partition(topic.text("topic"), (int) n.number())));
      }
    }
    return all;
  }

  /** The partitions that a response revokes or takes. */
  static Set<Partition> withdrawn(Json response) {
    return listed(response, "pending_revocation", "taken");
  }

  /** The whole assignment of a response, or its new grants. */
  static List<Json> grantedTopics(Json response) {
    return response.list(response.has("assignment") ? "assignment" : "granted");
  }

  /** The partitions that a response grants or withdraws. */
  static Set<Partition> named(Json response) {
    Set<Partition> all = withdrawn(response);
    for (Json topic : grantedTopics(response)) {
      topic.list("partitions").forEach(entry -> all.add(of(topic, entry)));
    }
    return all;
  }

  @Override
  public int compareTo(Partition other) {
    int order = topic.compareTo(other.topic);
    return order != 0 ? order : Integer.compare(number, other.number);
  }
}
