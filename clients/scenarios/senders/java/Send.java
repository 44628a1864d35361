import baton.client.NotOwnerException;
import baton.client.Router;
import java.io.IOException;
import java.net.HttpURLConnection;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import okhttp3.OkHttpClient;
import okhttp3.Request;
import okhttp3.RequestBody;
import org.apache.hc.client5.http.classic.methods.HttpPost;
import org.apache.hc.client5.http.config.RequestConfig;
import org.apache.hc.client5.http.impl.classic.BasicHttpClientResponseHandler;
import org.apache.hc.client5.http.impl.classic.HttpClients;
import org.apache.hc.core5.util.Timeout;
import org.springframework.http.client.SimpleClientHttpRequestFactory;
import org.springframework.web.client.RestClient;
import tools.jackson.databind.ObjectMapper;

/** {@code send CLIENT KEY...}, as the README of the scenarios describes it. */
public final class Send {
  private static final Duration LIMIT = Duration.ofSeconds(2);

  private Send() {}

  public static void main(String[] arguments) {
    Router router = Router.newBuilder(System.getenv("GROUP")).build();
    for (String key : List.of(arguments).subList(1, arguments.length)) {
      var isRefused = new AtomicBoolean(key.equals("refused"));
      try {
        router.call(key, address -> {
          String host = isRefused.getAndSet(false) ? System.getenv("CLOSED") : address;
          String body = post(arguments[0], URI.create("http://" + host + "/" + key));
          return new ObjectMapper().readValue(body, int[].class);
        });
        System.out.println("ok " + key);
      } catch (Exception e) {
        System.out.println("failed " + key + " " + e);
      }
    }
  }

  private static String post(String client, URI uri) throws IOException, InterruptedException {
    switch (client) {
      case "java.net.http" -> {
        var request = HttpRequest.newBuilder(uri).POST(HttpRequest.BodyPublishers.noBody());
        var response = HttpClient.newHttpClient()
            .send(request.timeout(LIMIT).build(), HttpResponse.BodyHandlers.ofString());
        return checked(response.statusCode(), response.body());
      }
      case "HttpURLConnection" -> {
        var connection = (HttpURLConnection) uri.toURL().openConnection();
        connection.setRequestMethod("POST");
        connection.setReadTimeout((int) LIMIT.toMillis());
        return new String(connection.getInputStream().readAllBytes());
      }
      case "okhttp" -> {
        var request = new Request.Builder().url(uri.toURL()).post(RequestBody.create(new byte[0]));
        var http = new OkHttpClient.Builder().callTimeout(LIMIT).build();
        try (var response = http.newCall(request.build()).execute()) {
          return checked(response.code(), response.body().string());
        }
      }
      case "apache" -> {
        var request = new HttpPost(uri);
        request.setConfig(RequestConfig.custom().setResponseTimeout(Timeout.of(LIMIT)).build());
        return HttpClients.createDefault().execute(request, new BasicHttpClientResponseHandler());
      }
      default -> {
        var factory = new SimpleClientHttpRequestFactory();
        factory.setReadTimeout(LIMIT);
        var http = RestClient.builder().requestFactory(factory).build();
        return http.post().uri(uri).contentLength(0).retrieve().body(String.class);
      }
    }
  }

  private static String checked(int status, String body) throws IOException {
    return switch (status) {
      case 200 -> body;
      case 421 -> throw new NotOwnerException();
      default -> throw new IOException("status " + status);
    };
  }
}
