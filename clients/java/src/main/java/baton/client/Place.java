package baton.client;

import baton.client.internal.Partition;

/** A key or a partition of a group. The key is null for a topic, and the value can be null. */
record Place(String group, Partition partition, String key, String value) {
  /** The key or the partition. A key's number is no identity: it can get another name later. */
  Object id() {
    return key != null ? key : partition;
  }

  /** No topic starts with @, and the last slash always ends the group's name. */
  String resource() {
    return group + "/" + (key == null ? this : "@" + key.replace("%", "%25").replace("/", "%2F"));
  }

  @Override
  public String toString() {
    return key != null ? key : partition.topic() + ":" + partition.number();
  }
}
