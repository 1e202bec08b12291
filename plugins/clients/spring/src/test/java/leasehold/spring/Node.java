package leasehold.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.URI;
import java.net.URLEncoder;
import java.nio.file.Path;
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

  /** The outcomes of the job's runs, the newest first. A run without one has "none". */
  List<String> outcomes(String resource) {
    return Pattern.compile("\\{[^{}]*\"granted_at\"[^{}]*}")
        .matcher(job(resource))
        .results()
        .map(run -> find("outcome", run.group()).stream().findAny().orElse("none"))
        .toList();
  }

  /** The values of all fields with this name in the job and its runs. */
  List<String> fieldOfJob(String resource, String field) {
    return find(field, job(resource));
  }

  /** The names of the jobs with this prefix. */
  List<String> jobs(String prefix) {
    return find("resource", read("/v1/jobs?prefix=" + URLEncoder.encode(prefix, UTF_8)));
  }

  private String job(String resource) {
    return read("/v1/jobs?resource=" + URLEncoder.encode(resource, UTF_8));
  }

  private static List<String> find(String field, String json) {
    return Pattern.compile("\"" + field + "\":\\s*\"?([^\",}]*)")
        .matcher(json)
        .results()
        .map(match -> match.group(1))
        .toList();
  }

  private String read(String path) {
    try (InputStream answer = URI.create(url + path).toURL().openStream()) {
      return new String(answer.readAllBytes(), UTF_8);
    } catch (IOException error) {
      throw new UncheckedIOException(error);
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
