package baton.client.internal;

import java.lang.invoke.MethodHandleProxies;
import java.lang.invoke.MethodHandles;
import java.lang.reflect.Method;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;

/**
 * Handles SIGTERM and Ctrl-C. A shutdown hook could not exit with 0, and would run at the same time
 * as the hooks that close the log and the handlers' resources.
 */
public final class Signals {
  private final Map<Object, Object> former = new HashMap<>();
  private Method handle;

  /** Calls {@code action} with the name of a signal. False if the runtime does not allow it. */
  public boolean install(List<String> names, Consumer<String> action) {
    try {
      // By reflection, because the compiler's warning about these classes cannot be suppressed.
      Class<?> signalType = Class.forName("sun.misc.Signal");
      Class<?> handlerType = Class.forName("sun.misc.SignalHandler");
      handle = signalType.getMethod("handle", signalType, handlerType);
      var accept = MethodHandles.publicLookup()
          .unreflect(Consumer.class.getMethod("accept", Object.class));
      for (String name : names) {
        Consumer<Object> named = ignored -> action.accept(name);
        Object handler = MethodHandleProxies.asInterfaceInstance(handlerType, accept.bindTo(named));
        Object signal = signalType.getConstructor(String.class).newInstance(name);
        former.put(signal, handle.invoke(null, signal, handler));
      }
      return true;
    } catch (ReflectiveOperationException e) {
      return false;
    }
  }

  public void restore() {
    try {
      for (Map.Entry<Object, Object> e : former.entrySet()) {
        handle.invoke(null, e.getKey(), e.getValue());
      }
    } catch (ReflectiveOperationException e) {
      throw new IllegalStateException("a signal handler cannot be restored", e);
    }
  }
}
