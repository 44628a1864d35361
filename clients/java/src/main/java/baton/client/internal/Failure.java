package baton.client.internal;

/** A node's refusal, or NO_ANSWER. After that, the request may have been carried out. */
public final class Failure extends Exception {
  private static final long serialVersionUID = 1;

  private final transient Json problem;

  Failure(Json problem) {
    super(problem.text("detail") + (problem.has("action") ? ". " + problem.text("action") : ""));
    this.problem = problem;
  }

  /** No node has answered. */
  public Failure(String message) {
    super(message);
    problem = null;
  }

  /** Null if no node responded. */
  public Json problem() {
    return problem;
  }

  public String code() {
    return problem == null ? "NO_ANSWER" : problem.text("code");
  }

  public boolean is(String code) {
    return code().equals(code);
  }

  public boolean isRetriable() {
    return problem == null || problem.is("retriable");
  }
}
