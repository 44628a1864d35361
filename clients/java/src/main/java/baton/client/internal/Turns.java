package baton.client.internal;

import java.util.regex.Pattern;

/**
 * Says which server gets the next request. Servers are numbered from 0, and requests are given by
 * their paths.
 *
 * <p>An overloaded node lets new connections wait, so heartbeats stay where they have one. Other
 * requests never move them, and if the named leader is silent, they return to the node that named it.
 */
final class Turns {
  private static final Pattern HEARTBEAT_OR_LEAVE = Pattern.compile("/v1/groups/[^/]+/members/");
  private static final int NONE = -1;

  private final int count;
  private int heartbeats;
  private int others;
  /** The server that has accepted the last heartbeat. */
  private int acceptedBy = NONE;

  Turns(int count) {
    this.count = count;
  }

  synchronized void begin(int server) {
    heartbeats = server;
    others = server;
  }

  synchronized int next(String path) {
    return isHeartbeatOrLeave(path) ? heartbeats : others;
  }

  synchronized void noteAnswer(String path, int server, int next, boolean isSuccess) {
    others = next;
    if (isHeartbeatOrLeave(path)) {
      heartbeats = next;
      acceptedBy = isSuccess ? server : NONE;
    }
  }

  /** Changes nothing if another request has already left the server. */
  synchronized void noteSilence(String path, int server) {
    int next = (server + 1) % count;
    if (others == server) {
      others = next;
    }
    if (isHeartbeatOrLeave(path) && heartbeats == server) {
      heartbeats = acceptedBy == NONE || acceptedBy == server ? next : acceptedBy;
      acceptedBy = NONE;
    }
  }

  private static boolean isHeartbeatOrLeave(String path) {
    return HEARTBEAT_OR_LEAVE.matcher(path).lookingAt();
  }
}
