package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.TimeUnit;

/**
 * Finds the name of this machine, for the default client id. {@code InetAddress.getLocalHost} would
 * ask the DNS, which can take seconds.
 */
final class HostName {
  /** The timeout of the {@code hostname} command, so that it cannot hang the client's start. */
  private static final long COMMAND_SECONDS = 5;

  private HostName() {}

  static String find() {
    return find(Path.of("/proc/sys/kernel/hostname"), System.getenv(), "/bin/hostname");
  }

  /** Tries a file (Linux), two variables (such as Windows's), and a command (macOS) in turn. */
  static String find(Path file, Map<String, String> variables, String... command) {
    return read(file)
        .or(() -> nonBlank(variables.get("COMPUTERNAME")))
        .or(() -> nonBlank(variables.get("HOSTNAME")))
        .or(() -> run(command))
        .orElse("java");
  }

  private static Optional<String> read(Path file) {
    try {
      return nonBlank(Files.readString(file));
    } catch (IOException absent) {
      return Optional.empty();
    }
  }

  private static Optional<String> run(String... command) {
    try {
      Process process = new ProcessBuilder(command).start();
      try {
        if (process.waitFor(COMMAND_SECONDS, TimeUnit.SECONDS) && process.exitValue() == 0) {
          return nonBlank(new String(process.getInputStream().readAllBytes(), UTF_8));
        }
      } finally {
        process.destroyForcibly();
      }
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
    } catch (IOException _) {
      // The name is only a label, so a client works without it.
    }
    return Optional.empty();
  }

  private static Optional<String> nonBlank(String text) {
    return Optional.ofNullable(text).map(String::strip).filter(name -> !name.isEmpty());
  }
}
