package leasehold;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.CompletableFuture;
import java.util.regex.Pattern;

/**
 * The bearer token of the client's requests: a fixed secret or JWT, or the content of a file. It is
 * "" if the client has no credential.
 *
 * <p>A file is read again every few seconds while requests are made, so that a rotated credential
 * needs no restart. The read runs on a worker thread, and all else on the event loop.
 */
final class Credential {
  /** A request reads the file again if the last read is older than this. */
  private static final long REREAD_MS = 5_000;

  /** A file system that hangs delays a request by no more than this. */
  private static final long READ_WAIT_MS = 500;

  private static final Pattern ONE_WORD = Pattern.compile("[!-~]+");

  private final EventLoop loop;
  private final Workers workers;
  private final Path file;
  private String text;
  private long readAtMs = Moment.steadyMs();
  private Workers.BlockingTask<String> readTask;

  /** Succeeds when the latest read has ended in any way, or after {@link #READ_WAIT_MS}. */
  private CompletableFuture<Void> readOrLate = CompletableFuture.completedFuture(null);

  /** {@code text} and {@code file} may each be null. If both are given, the file is ignored. */
  Credential(EventLoop loop, Workers workers, String text, Path file) throws IOException {
    this.loop = loop;
    this.workers = workers;
    this.file = text == null ? file : null;
    if (this.file != null) {
      this.text = oneWord(Files.readString(file), file);
    } else {
      this.text = text == null ? "" : oneWord(text, "the credential");
    }
  }

  CompletableFuture<String> current() {
    return Moment.steadyMs() - readAtMs > REREAD_MS ? reload() : readOrLate.thenApply(done -> text);
  }

  /** Reads the file again. If the read fails or is slow, the last credential stays in use. */
  CompletableFuture<String> reload() {
    readAtMs = Moment.steadyMs();
    if (file != null && (readTask == null || readTask.isOver())) {
      readTask = workers.offload(this::readFile);
      var read = readTask.result().thenAccept(latest -> text = latest);
      readOrLate = loop.doneOrLate(read, READ_WAIT_MS);
    }
    return readOrLate.thenApply(done -> text);
  }

  private String readFile() throws IOException {
    if (!Files.isRegularFile(file)) {
      throw new IOException("the credential file " + file + " is missing or not a regular file");
    }
    return oneWord(Files.readString(file), file);
  }

  /** Strips white space and a byte order mark, and checks that the rest fits into a header. */
  private static String oneWord(String text, Object source) {
    String word = text.replace("\ufeff", "").strip();
    if (!ONE_WORD.matcher(word).matches()) {
      throw new IllegalArgumentException(
          source + " is not one word of printable ASCII, which a credential must be");
    }
    return word;
  }
}
