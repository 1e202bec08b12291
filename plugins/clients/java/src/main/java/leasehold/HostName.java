package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.TimeUnit;

/** The name of this machine. InetAddress would ask the DNS, which may take seconds. */
final class HostName {
  /** The command needs milliseconds. The limit only keeps a client from hanging at its start. */
  private static final long COMMAND_SECONDS = 5;

  private HostName() {}

  static String find() {
    return find(Path.of("/proc/sys/kernel/hostname"), System.getenv(), "/bin/hostname");
  }

  /** Linux has the file, Windows has a variable, and macOS has only the command. */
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
    } catch (IOException ignored) {
      // The name is only a label, so a client works without it.
    }
    return Optional.empty();
  }

  private static Optional<String> nonBlank(String text) {
    return Optional.ofNullable(text).map(String::strip).filter(name -> !name.isEmpty());
  }
}
