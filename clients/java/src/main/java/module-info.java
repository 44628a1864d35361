/** Runs one handler for each key or partition of a Baton group, in one process at a time. */
module baton.client {
  requires java.management;
  requires java.net.http;
  requires transitive java.sql;
  // Signal handlers for Member.run.
  requires jdk.unsupported;

  exports baton.client;
}
