import io.grpc.CallOptions;
import io.grpc.ManagedChannelBuilder;
import io.grpc.MethodDescriptor;
import io.grpc.stub.ClientCalls;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Scanner;
import java.util.concurrent.Callable;

/** Usage: Client LIBRARY TARGET. Prints each response until the file `stop` exists, and exits at the first failure. */
public class Client {
  /** Avoids the need for generated code. */
  static class Text implements MethodDescriptor.Marshaller<String> {
    public InputStream stream(String message) {
      return new ByteArrayInputStream(message.getBytes());
    }

    public String parse(InputStream stream) {
      return new Scanner(stream).nextLine();
    }
  }

  static Callable<String> withHttpClient(URI uri) {
    var client = HttpClient.newHttpClient();
    return () -> {
      var response = client.send(HttpRequest.newBuilder(uri).build(), HttpResponse.BodyHandlers.ofString());
      if (response.statusCode() != 200) {
        throw new IOException(response + ": " + response.body());
      }
      return response.body();
    };
  }

  static Callable<String> withUrlConnection(URI uri) {
    return () -> {
      try (var body = uri.toURL().openConnection().getInputStream()) {
        return new String(body.readAllBytes());
      }
    };
  }

  static Callable<String> withGrpc(String target) {
    var channel = ManagedChannelBuilder.forTarget(target).usePlaintext().build();
    var method = MethodDescriptor.newBuilder(new Text(), new Text())
        .setType(MethodDescriptor.MethodType.UNARY)
        .setFullMethodName("test.Instance/Name")
        .build();
    return () -> ClientCalls.blockingUnaryCall(channel, method, CallOptions.DEFAULT, "");
  }

  public static void main(String[] arguments) throws Exception {
    var call = switch (arguments[0]) {
      case "HttpClient" -> withHttpClient(URI.create(arguments[1]));
      case "HttpURLConnection" -> withUrlConnection(URI.create(arguments[1]));
      case "grpc" -> withGrpc(arguments[1]);
      default -> throw new IllegalArgumentException(arguments[0]);
    };
    do {
      System.out.println(call.call().strip());
      Thread.sleep(100);
    } while (!Files.exists(Path.of("stop")));
  }
}
