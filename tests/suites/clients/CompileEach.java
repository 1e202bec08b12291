import java.util.spi.ToolProvider;

/**
 * Runs javac once for each argument, whose lines are the arguments of that run.
 *
 * <p>The programs of all releases have the same class names, so one run cannot compile them. Most
 * of a run's time goes into starting the compiler, which this does only once.
 */
public final class CompileEach {
  private CompileEach() {}

  public static void main(String[] runs) {
    ToolProvider javac = ToolProvider.findFirst("javac").orElseThrow();
    for (String run : runs) {
      int status = javac.run(System.out, System.err, run.split("\n"));
      if (status != 0) {
        System.exit(status);
      }
    }
  }
}
