package baton.client;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Objects;
import java.util.stream.Stream;

/**
 * The connection that fenced work receives. A commit or rollback releases the fence, so the next
 * statement locks it again. Work may therefore idle between two transactions.
 */
final class FencedConnection {
  private final Connection target;
  private final Guard guard;
  private final PostgresFence.Transaction<Long> lock;
  private final Connection wrapper;
  private long transaction;
  private boolean isLocked = true;
  private boolean hasEnded;

  /** Locks the fence with {@code lock}, which returns the transaction's id. */
  FencedConnection(Connection target, Guard guard, PostgresFence.Transaction<Long> lock)
      throws SQLException {
    this.target = target;
    this.guard = guard;
    this.lock = lock;
    transaction = lock.run(target);
    wrapper = (Connection) wrap(target, this::callConnection, Connection.class);
  }

  <T> T run(PostgresFence.Transaction<T> work) throws SQLException {
    try {
      return work.run(wrapper);
    } finally {
      hasEnded = true;
    }
  }

  /** The id of the last transaction that the work tried to commit, or else of the first. */
  long transaction() {
    return transaction;
  }

  private Object callConnection(Object proxy, Method method, Object[] arguments) throws Throwable {
    String name = method.getName();
    if (name.equals("setAutoCommit") && arguments[0].equals(true)) {
      throw new BatonException(
          "NOT_IN_TRANSACTION", "the fenced work of " + guard + " must not turn auto-commit on");
    }
    if (name.equals("commit")) {
      // Even if it seems locked: a rollback to a savepoint, or in SQL, may have released the fence.
      transaction = lock.run(target);
      isLocked = false;
    } else if (name.equals("rollback") && arguments == null) {
      isLocked = false;
    }
    Object result = method.invoke(target, arguments);
    return result instanceof Statement statement ? wrapStatement(statement) : result;
  }

  private Object wrapStatement(Statement statement) {
    InvocationHandler handler = (proxy, method, arguments) -> {
      if (method.getName().startsWith("execute") && !isLocked && !hasEnded) {
        lock.run(target);
        isLocked = true;
      }
      return method.getName().equals("getConnection")
          ? wrapper
          : method.invoke(statement, arguments);
    };
    // Programs may cast a statement to one of the driver's interfaces.
    Class<?>[] interfaces = Stream
        .<Class<?>>iterate(statement.getClass(), Objects::nonNull, Class::getSuperclass)
        .flatMap(type -> Stream.of(type.getInterfaces()))
        .filter(type -> Modifier.isPublic(type.getModifiers()))
        .distinct()
        .toArray(Class<?>[]::new);
    return wrap(statement, handler, interfaces);
  }

  private static Object wrap(Object target, InvocationHandler handler, Class<?>... interfaces) {
    ClassLoader loader = target.getClass().getClassLoader();
    return Proxy.newProxyInstance(loader, interfaces, (proxy, method, arguments) -> {
      try {
        return method.getName().equals("equals")
            ? proxy == arguments[0]
            : handler.invoke(proxy, method, arguments);
      } catch (InvocationTargetException e) {
        throw e.getCause();
      }
    });
  }
}
