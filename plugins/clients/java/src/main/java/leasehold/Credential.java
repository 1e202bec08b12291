package leasehold;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/** A secret or a token, or a file that has one. */
final class Credential {
  private final Path file;
  private volatile String text;
  private volatile long readAt = Moment.steadyMs();

  Credential(String text, Path file) throws IOException {
    this.file = text == null ? file : null;
    this.text = clean(this.file != null ? Files.readString(file) : text == null ? "" : text);
    if (!this.text.matches(this.file == null ? "[!-~]*" : "[!-~]+")) {
      Object source = this.file == null ? "the credential" : file;
      throw new IllegalArgumentException(source + " is not one word of ASCII");
    }
  }

  /** A file that cannot be read now leaves the last text in use. */
  String get(boolean wasRefused) {
    if (file != null && (wasRefused || Moment.steadyMs() - readAt > 5_000)) {
      readAt = Moment.steadyMs();
      try {
        String read = Files.isRegularFile(file) ? clean(Files.readString(file)) : "";
        text = read.matches("[!-~]+") ? read : text;
      } catch (IOException unreadable) {
        return text;
      }
    }
    return text;
  }

  private static String clean(String text) {
    return text.replace("\ufeff", "").strip();
  }
}
