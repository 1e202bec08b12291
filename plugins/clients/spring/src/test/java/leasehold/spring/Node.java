package leasehold.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.net.URLEncoder;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.regex.Pattern;
import leasehold.Client;

/** A real node on a free port. */
record Node(Process process, String url) implements AutoCloseable {
  static Node start(Path data) throws IOException {
    return start(data, "off");
  }

  static Node start(Path data, String auth, String... options) throws IOException {
    ProcessBuilder serve =
        new ProcessBuilder(
            binary(),
            "serve",
            "--listen=127.0.0.1:0",
            "--data-dir=" + data.resolve("node"),
            "--auth=" + auth,
            // The gate must not take a busy machine for a slow disk.
            "--propose-delay-max-ms=1h");
    serve.command().addAll(List.of(options));
    Process process = serve.redirectError(data.resolve("log").toFile()).start();
    String line =
        process
            .inputReader()
            .lines()
            .filter(text -> text.contains("http://"))
            .findFirst()
            .orElseThrow(() -> new IOException("the node has ended"));
    return new Node(process, line.substring(line.indexOf("http://")));
  }

  private static String binary() {
    return Objects.requireNonNull(System.getenv("BINARY"), "set BINARY to the leasehold program");
  }

  int port() {
    return URI.create(url).getPort();
  }

  /** How long each holder keeps the lock if its process ends now. */
  List<Duration> expiries(String resource) throws IOException {
    String query = "/v1/lock?resource=" + URLEncoder.encode(resource, UTF_8);
    try (InputStream answer = URI.create(url + query).toURL().openStream()) {
      return Pattern.compile("\"expires_in_ms\":\\s*(\\d+)")
          .matcher(new String(answer.readAllBytes(), UTF_8))
          .results()
          .map(match -> Duration.ofMillis(Long.parseLong(match.group(1))))
          .toList();
    }
  }

  Client client() {
    return Client.builder().servers(url).build();
  }

  /** Makes a credential with that of the administrator, which is in the node's data. */
  Client clientWithScope(Path data, String scope) throws IOException, InterruptedException {
    String server = "--server=" + url;
    new ProcessBuilder(binary(), "health", server, "--wait=1m").start().waitFor();
    String admin = "--credential-file=" + data.resolve("node/admin-credential");
    Process command =
        new ProcessBuilder(
                binary(), "credential", "create", server, admin, "--role=client", "--scope", scope)
            .start();
    String secret = Objects.requireNonNull(command.inputReader().readLine(), "no secret was made");
    return Client.builder().servers(url).credential(secret).build();
  }

  @Override
  public void close() {
    process.destroyForcibly().onExit().join();
  }
}
