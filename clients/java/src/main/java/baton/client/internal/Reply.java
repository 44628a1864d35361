package baton.client.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;

/** Receives one HTTP response, of a limited size. */
final class Reply implements HttpResponse.BodySubscriber<Void> {
  private static final int BODY_MAX = 64 << 20;

  private final ByteArrayOutputStream body = new ByteArrayOutputStream();
  private final CompletableFuture<Void> end = new CompletableFuture<>();
  private volatile HttpResponse.ResponseInfo head;
  private Flow.Subscription subscription;

  Reply start(HttpResponse.ResponseInfo info) {
    head = info;
    return this;
  }

  boolean isComplete() {
    return end.isDone() && !end.isCompletedExceptionally();
  }

  int status() {
    return head.statusCode();
  }

  String header(String name) {
    return head.headers().firstValue(name).orElse("");
  }

  /** The result or the problem. Null if it is neither, such as the error page of a proxy. */
  Json json() {
    try {
      Json json = Json.parse(status() == 204 ? "{}" : body.toString(UTF_8));
      boolean isProblem = json.text("code") != null && json.has("retriable");
      return (status() / 100 == 2 ? json.value() instanceof Map : isProblem) ? json : null;
    } catch (IllegalArgumentException e) {
      return null;
    }
  }

  @Override
  public void onSubscribe(Flow.Subscription given) {
    subscription = given;
    given.request(Long.MAX_VALUE);
  }

  @Override
  public void onNext(List<ByteBuffer> buffers) {
    for (ByteBuffer buffer : buffers) {
      byte[] bytes = new byte[buffer.remaining()];
      buffer.get(bytes);
      body.writeBytes(bytes);
    }
    if (body.size() > BODY_MAX) {
      onError(new IOException("the response is larger than 64 MiB"));
      subscription.cancel();
    } else if (status() >= 500 && header("Content-Length").equals(String.valueOf(body.size()))) {
      // This closes the connection. Behind a load balancer, only a new one can reach another node.
      onComplete();
      subscription.cancel();
    }
  }

  @Override
  public void onError(Throwable error) {
    end.completeExceptionally(error);
  }

  @Override
  public void onComplete() {
    end.complete(null);
  }

  @Override
  public CompletionStage<Void> getBody() {
    return end;
  }
}
