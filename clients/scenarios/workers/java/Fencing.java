import baton.client.BatonException;
import baton.client.Guard;
import baton.client.PostgresFence;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;

/** The handler {@code fence} of the scenarios. */
final class Fencing {
  private static final Path ACTION = Path.of("action");

  private final Guard guard;
  private final PostgresFence fence;
  private Connection db;

  Fencing(Guard guard) {
    this.guard = guard;
    PostgresFence.Builder builder = PostgresFence.newBuilder();
    Worker.millis("IDLE_TIMEOUT_MS").ifPresent(builder::setIdleTimeout);
    Worker.millis("REGISTER_TIMEOUT_MS").ifPresent(builder::setRegisterTimeout);
    fence = builder.build();
  }

  void run() throws Exception {
    db = connect();
    try {
      fence.register(db, guard);
      Worker.print("registered", guard.partition());
      execute("select count(*) from ledger");
      while (guard.sleep(Duration.ofMillis(50))) {
        if (Files.exists(ACTION)) {
          String action = Files.readString(ACTION).strip();
          Files.delete(ACTION);
          attempt(action);
        }
      }
    } catch (SQLException | BatonException e) {
      printError(e);
      throw e;
    } finally {
      db.close();
    }
  }

  private static Connection connect() throws SQLException {
    URI url = URI.create(System.getenv("DATABASE_URL"));
    String jdbc = "jdbc:postgresql://" + url.getHost() + ":" + url.getPort() + url.getPath();
    return DriverManager.getConnection(jdbc, url.getUserInfo(), "");
  }

  private void attempt(String action) throws SQLException {
    try {
      if (action.startsWith("own-")) {
        inOwnTransaction(action);
      } else {
        fence.fenced(db, guard, connection -> block(action, connection));
      }
      Worker.print("done", guard.partition(), action);
    } catch (SQLException | RuntimeException e) {
      printError(e);
      db = db.isClosed() ? connect() : db;
    }
  }

  private void inOwnTransaction(String action) throws SQLException {
    db.setAutoCommit(false);
    try {
      fence.fence(db, guard);
      write();
      if (action.equals("own-commit")) {
        db.commit();
      } else if (action.equals("own-fenced")) {
        fence.fenced(db, guard, connection -> block("write", connection));
      }
    } finally {
      db.rollback();
      db.setAutoCommit(true);
    }
  }

  private String block(String action, Connection connection) throws SQLException {
    write();
    switch (action) {
      case "write" -> {}
      case "raise" -> throw new IllegalStateException("an error of the program");
      case "caught-error" -> {
        try {
          execute("select 1/0");
        } catch (SQLException e) {
          return "caught";
        }
      }
      case "auto-commit" -> connection.setAutoCommit(true);
      case "rollback" -> execute("rollback");
      case "batch-commit" -> writeBatches(connection, true);
      case "batch-rollback" -> writeBatches(connection, false);
      case "pause" -> {
        Worker.print("inside", guard.partition());
        Worker.waitWhile("finish", false);
        write();
      }
      case "large-result" -> {
        Worker.print("inside", guard.partition());
        execute("select pg_sleep(0.01), repeat('x', 1000000) from generate_series(1, 300)");
      }
      default -> throw new IllegalArgumentException(action);
    }
    return action;
  }

  private void writeBatches(Connection connection, boolean commits) throws SQLException {
    try (var insert = connection.prepareStatement("insert into ledger values (?)")) {
      insert.setLong(1, guard.token());
      connection.commit();
      insert.execute();
      if (commits) {
        insert.getConnection().commit();
      } else {
        connection.rollback();
      }
      Worker.print("inside", guard.partition());
      Worker.waitWhile("finish", false);
      for (int i = 0; i < 2; i++) {
        try {
          insert.execute();
        } catch (BatonException e) {
          // A careless program continues.
        }
      }
      insert.getConnection().commit();
    }
  }

  private void write() throws SQLException {
    execute("insert into ledger values (" + guard.token() + ")");
  }

  private void execute(String sql) throws SQLException {
    try (Statement statement = db.createStatement()) {
      statement.execute(sql);
    }
  }

  private void printError(Exception e) {
    Worker.print("error", guard.partition(), e instanceof BatonException b ? b.code() : "other");
  }
}
