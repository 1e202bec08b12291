package leasehold.spring;

import java.io.IOException;
import java.nio.file.Path;
import java.util.Objects;
import leasehold.Client;

/** A real node on a free port. */
record Node(Process process, String url) implements AutoCloseable {
  static Node start(Path data) throws IOException {
    String binary =
        Objects.requireNonNull(System.getenv("BINARY"), "set BINARY to the leasehold program");
    Process process =
        new ProcessBuilder(
                binary, "serve", "--listen=127.0.0.1:0", "--data-dir=" + data.resolve("node"))
            .redirectError(data.resolve("log").toFile())
            .start();
    String line = Objects.requireNonNull(process.inputReader().readLine(), "the node has ended");
    return new Node(process, line.substring(line.indexOf("http://")));
  }

  Client client() {
    return Client.builder().servers(url).build();
  }

  @Override
  public void close() {
    process.destroyForcibly().onExit().join();
  }
}
