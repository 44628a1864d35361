package baton.client;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import javax.sql.DataSource;

/**
 * Keeps a previous owner from writing to PostgreSQL, even one that was frozen after {@link
 * Guard#check}. It is immutable, and works with any JDBC driver or pool.
 *
 * <p>Create {@link #TABLE} once. A new owner calls {@link #register} before it reads. From then on,
 * no previous owner can commit a transaction that uses {@link #fenced} or {@link #fence}.
 */
public final class PostgresFence {
  /** The statement that creates the fence's table. */
  public static final String TABLE =
      "create table if not exists baton_fence (resource text primary key, token bigint not null)";

  // Each transaction of a fence holds this advisory lock, shared. It excludes nobody: it lets the
  // next owner find the sessions that it may terminate.
  private static final String MARKER =
      "hashtextextended(cast(? as text), 'baton_fence'::regclass::oid::bigint)";
  private static final String LIMITS = """
      set_config('idle_in_transaction_session_timeout', ?, true),
      pg_try_advisory_xact_lock_shared(%s)""".formatted(MARKER);
  private static final String STORED = "select token from baton_fence where resource = ?";
  // Changes nothing if the row has a higher token.
  private static final String REGISTER = """
      insert into baton_fence (resource, token)
      select cast(? as text), cast(? as bigint)
      from (select set_config('lock_timeout', ?, true) as waits, %s) limits
      on conflict (resource) do update set token = excluded.token
      where baton_fence.token <= excluded.token returning token""".formatted(LIMITS);
  // The row lock keeps the next owner from registering until this transaction has ended.
  private static final String CHECK = """
      select txid_current(), %s
      from baton_fence where resource = ? and token = ? for share""".formatted(LIMITS);
  private static final String STATUS = "select txid_status(cast(? as bigint))";
  // A transaction gets its id when it first writes or locks a row.
  private static final String WRITER = "select txid_current_if_assigned()";
  private static final String OTHERS = """
      pid <> pg_backend_pid()
      and database = (select oid from pg_database where datname = current_database())""";
  private static final String TERMINATE = """
      select pid, pg_terminate_backend(pid) from pg_locks
      where locktype = 'advisory' and objsubid = 1 and %s
      and (classid::bigint << 32 | objid::bigint) = %s
      and not exists (select from baton_fence where resource = ? and token >= ?)"""
      .formatted(OTHERS, MARKER);
  // The start of a transaction is hidden from other roles.
  private static final String BLOCKERS = """
      select distinct pid from pg_locks join pg_stat_activity using (pid)
      where relation = 'baton_fence'::regclass and mode <> 'AccessShareLock' and %s
      and coalesce(xact_start < now() - cast(cast(? as text) as interval), true)"""
      .formatted(OTHERS);

  private static final String LOCK_NOT_AVAILABLE = "55P03";
  private static final String INSUFFICIENT_PRIVILEGE = "42501";
  private static final String IN_FAILED_TRANSACTION = "25P02";

  /**
   * The work of one transaction.
   *
   * @param <T> the result
   */
  @FunctionalInterface
  public interface Transaction<T> {
    /** Runs statements on this connection. Those on other connections are not fenced. */
    T run(Connection connection) throws SQLException;
  }

  private final String registerMs;
  private final String idleMs;

  private PostgresFence(Builder b) {
    registerMs = String.valueOf(b.registerTimeout.toMillis());
    idleMs = String.valueOf(b.idleTimeout.toMillis());
  }

  /** Returns a builder with the defaults. */
  public static Builder newBuilder() {
    return new Builder();
  }

  /** Returns a fence with the default timeouts. */
  public static PostgresFence getDefaultInstance() {
    return newBuilder().build();
  }

  /** Like {@link #register(Connection, Guard)}, on a connection from the pool. */
  public void register(DataSource pool, Guard guard) throws SQLException {
    try (Connection connection = pool.getConnection()) {
      register(connection, guard);
    }
  }

  /**
   * Stores the guard's token. It waits for transactions of previous owners, terminates their
   * backends, and waits once more. It first commits the connection's open transaction, if any.
   *
   * @throws LostException if a later owner has registered
   * @throws BatonException with FENCE_BLOCKED if a session that it cannot terminate holds the lock
   */
  public void register(Connection connection, Guard guard) throws SQLException {
    if (!connection.getAutoCommit()) {
      // A failed attempt is rolled back, which must not take the caller's earlier work with it.
      connection.commit();
    }
    if (tryToRegister(connection, guard)) {
      return;
    }
    terminateFormerOwners(connection, guard);
    if (!tryToRegister(connection, guard)) {
      List<String> pids = transact(connection, c -> query(c, BLOCKERS, registerMs + " ms"));
      throw new BatonException("FENCE_BLOCKED", "the fence of " + guard + " is locked by a session "
          + "that this process cannot terminate. Use pg_terminate_backend; candidates: "
          + pids);
    }
  }

  /** Like {@link #fenced(Connection, Guard, Transaction)}, on a connection from the pool. */
  public <T> T fenced(DataSource pool, Guard guard, Transaction<T> work) throws SQLException {
    try (Connection connection = pool.getConnection()) {
      return fenced(connection, guard, work);
    }
  }

  /**
   * Runs the work in a transaction, and returns only if that is committed under the guard's token.
   * If the connection breaks during the commit, the outcome is unknown. The work may commit in
   * batches on the connection that it receives: each batch is fenced.
   *
   * @throws LostException if another process owns the partition
   * @throws BatonException with NOT_COMMITTED if the work has rolled back, or caught an SQL error,
   *     with NOT_IN_TRANSACTION if it turns auto-commit on, and with INVALID_SETTING if the
   *     connection's open transaction has already written
   */
  public <T> T fenced(Connection connection, Guard guard, Transaction<T> work) throws SQLException {
    if (!connection.getAutoCommit() && query(connection, WRITER).get(0) != null) {
      throw new BatonException("INVALID_SETTING", "fenced would commit earlier writes along with "
          + "the work of " + guard + ". Commit them first, or call fence in your own transaction");
    }
    return transact(connection, c -> {
      FencedConnection fenced = new FencedConnection(c, guard, same -> lock(same, guard));
      T result = fenced.run(work);
      verify(c, guard, fenced.transaction());
      return result;
    });
  }

  /**
   * Fences the caller's own transaction, whose commit or rollback stays with the caller. With
   * Spring, pass {@code DataSourceUtils.getConnection(dataSource)} inside the transaction.
   *
   * @throws LostException if another process owns the partition
   * @throws BatonException with NOT_IN_TRANSACTION if the connection is in auto-commit mode
   */
  public void fence(Connection connection, Guard guard) throws SQLException {
    if (connection.getAutoCommit()) {
      throw new BatonException(
          "NOT_IN_TRANSACTION", "the fence of " + guard + " needs a transaction: begin one first");
    }
    lock(connection, guard);
  }

  /** False if the row stays locked. */
  private boolean tryToRegister(Connection connection, Guard guard) throws SQLException {
    String resource = guard.resource();
    long token = guard.check();
    List<String> stored;
    try {
      stored = transact(connection, c -> {
        // In a serializable pool, registrations of different keys would abort each other.
        try (Statement statement = c.createStatement()) {
          statement.execute("set transaction isolation level read committed");
        }
        // Without a lock first, so that neither a former owner nor this one waits for this one.
        List<String> found = query(c, STORED, resource);
        return found.isEmpty() || Long.parseLong(found.get(0)) < token
            ? query(c, REGISTER, resource, token, registerMs, registerMs, resource)
            : found;
      });
    } catch (SQLException e) {
      rethrowUnless(e, LOCK_NOT_AVAILABLE);
      return false;
    }
    if (!stored.equals(List.of(String.valueOf(token)))) {
      throw new LostException("another process owns " + guard);
    }
    return true;
  }

  /** No timeout ends the transaction of a process that is frozen while the server sends to it. */
  private static void terminateFormerOwners(Connection connection, Guard guard)
      throws SQLException {
    String resource = guard.resource();
    try {
      var pids = transact(connection, c -> query(c, TERMINATE, resource, resource, guard.check()));
      if (!pids.isEmpty()) {
        String message = "terminated database sessions of a previous owner: " + pids;
        guard.owner.log().about(List.of(guard.place), Level.WARNING, message);
      }
    } catch (SQLException e) {
      rethrowUnless(e, INSUFFICIENT_PRIVILEGE);
    }
  }

  /** Checks the token and locks the fence. Returns the id of the transaction. */
  private long lock(Connection c, Guard guard) throws SQLException {
    List<String> found = query(c, CHECK, idleMs, guard.resource(), guard.resource(), guard.check());
    if (found.isEmpty()) {
      throw new LostException("another process owns " + guard + ", or register was not called");
    }
    return Long.parseLong(found.get(0));
  }

  /** PostgreSQL answers the COMMIT of a failed transaction with ROLLBACK, and no error. */
  private void verify(Connection c, Guard guard, long transaction) throws SQLException {
    String status;
    try {
      status = query(c, STATUS, transaction).get(0);
    } catch (SQLException e) {
      rethrowUnless(e, IN_FAILED_TRANSACTION);
      throw new BatonException("NOT_COMMITTED", "a transaction of " + guard + " was rolled back: "
          + "the work caught an SQL error. To continue after an error, use a savepoint", e);
    }
    if ("committed".equals(status)) {
      // The work has committed by itself. What followed may be in a transaction without the lock.
      lock(c, guard);
    } else if (!"in progress".equals(status)) {
      throw new BatonException("NOT_COMMITTED", "the work rolled back a transaction of " + guard);
    }
  }

  private static <T> T transact(Connection connection, Transaction<T> work) throws SQLException {
    boolean autoCommit = connection.getAutoCommit();
    connection.setAutoCommit(false);
    T result;
    try {
      result = work.run(connection);
      connection.commit();
    } catch (Throwable error) {
      try {
        connection.rollback();
        // Only after a rollback, because this would commit an open transaction.
        connection.setAutoCommit(autoCommit);
      } catch (SQLException e) {
        error.addSuppressed(e);
      }
      throw error;
    }
    connection.setAutoCommit(autoCommit);
    return result;
  }

  /** Returns the first column. */
  private static List<String> query(Connection c, String sql, Object... arguments)
      throws SQLException {
    try (PreparedStatement statement = c.prepareStatement(sql)) {
      for (int i = 0; i < arguments.length; i++) {
        statement.setObject(i + 1, arguments[i]);
      }
      List<String> column = new ArrayList<>();
      try (ResultSet rows = statement.executeQuery()) {
        while (rows.next()) {
          column.add(rows.getString(1));
        }
      }
      return column;
    }
  }

  private static void rethrowUnless(SQLException e, String state) throws SQLException {
    if (!state.equals(e.getSQLState())) {
      throw e;
    }
  }

  /** Builds a {@link PostgresFence}. */
  public static final class Builder {
    private Duration registerTimeout = Duration.ofSeconds(5);
    private Duration idleTimeout = Duration.ofSeconds(5);

    private Builder() {}

    /** How long register waits for previous owners before it terminates them. Default: 5 s. */
    public Builder setRegisterTimeout(Duration value) {
      registerTimeout = Checks.duration("registerTimeout", value);
      return this;
    }

    /**
     * PostgreSQL closes a connection whose fenced transaction is idle for this long. Default: 5 s.
     */
    public Builder setIdleTimeout(Duration value) {
      idleTimeout = Checks.duration("idleTimeout", value);
      return this;
    }

    /** Returns the fence. */
    public PostgresFence build() {
      return new PostgresFence(this);
    }
  }
}
