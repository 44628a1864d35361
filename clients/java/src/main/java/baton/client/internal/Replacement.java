package baton.client.internal;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.stream.Collectors.groupingBy;
import static java.util.stream.Collectors.summarizingLong;

import java.util.HashMap;
import java.util.Map;

/** Tells a replaced cluster from a stray node behind a load balancer (safety.md 38). */
public final class Replacement {
  private static final long CONFIRM_AFTER = MILLISECONDS.toNanos(1_500);
  private static final int CONFIRM_CONNECTIONS = 3;

  /** A response of another cluster closes the connections, so each further one is on a new one. */
  private record Sighting(String cluster, long first, long last, long connections) {}

  private final int size;
  /** What the servers have named since the last response of the client's own cluster. */
  private final Map<Server, Sighting> sightings = new HashMap<>();

  Replacement(int size) {
    this.size = size;
  }

  public boolean isSuspected() {
    return hasMajority(0, 0);
  }

  public boolean isConfirmed() {
    return hasMajority(CONFIRM_AFTER, CONFIRM_CONNECTIONS);
  }

  synchronized void record(Server server, String cluster, long now) {
    Sighting known = sightings.get(server);
    sightings.put(server, known != null && known.cluster.equals(cluster)
        ? new Sighting(cluster, known.first, now, known.connections + 1)
        : new Sighting(cluster, now, now, 0));
  }

  synchronized void clear() {
    sightings.clear();
  }

  private synchronized boolean hasMajority(long duration, int connections) {
    var byCluster = sightings.values().stream()
        .filter(sighting -> sighting.last - sighting.first >= duration)
        .collect(groupingBy(Sighting::cluster, summarizingLong(Sighting::connections)));
    return byCluster.values().stream()
        .anyMatch(servers -> 2 * servers.getCount() > size && servers.getSum() >= connections);
  }
}
