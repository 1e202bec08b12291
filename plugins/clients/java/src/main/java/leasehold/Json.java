package leasehold;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;

/**
 * A parsed JSON value, with a small parser and a writer. The JDK has no JSON library, and the
 * client has no dependencies.
 *
 * <p>There are two kinds of accessor for the fields of an object. {@link #required} and
 * {@link #count} throw {@link Malformed} if the field is absent or has another type, which is how
 * the client recognises a response that is not Leasehold's. The others are for optional fields, and
 * return "", 0, false or an empty value in that case.
 *
 * @param value a Map, List, String, Long, Double or Boolean, or null for JSON's null and for an
 *     absent value
 */
record Json(Object value) {
  static final Json EMPTY = new Json(null);

  /** The largest integer that the service sends. The bound keeps sums of times from overflowing. */
  private static final long COUNT_MAX = (1L << 53) - 1;

  /** Thrown if a value lacks a required field, or a field has the wrong type or range. */
  static final class Malformed extends IllegalArgumentException {
    private static final long serialVersionUID = 1;
  }

  /** Throws {@link Malformed} unless the condition holds. */
  static void require(boolean holds) {
    if (!holds) {
      throw new Malformed();
    }
  }

  /** Parses the text, or returns {@link #EMPTY} if it is not JSON, such as a proxy's error page. */
  static Json parse(String text) {
    try {
      // The NUL marks the end, so that the parser can look at the character after the last value.
      Parser parser = new Parser(text + "\0");
      Object value = parser.value(0);
      return parser.next() == 0 && parser.at == text.length() ? new Json(value) : EMPTY;
    } catch (IndexOutOfBoundsException | IllegalArgumentException malformed) {
      return EMPTY;
    }
  }

  Json get(String name) {
    return value instanceof Map<?, ?> fields ? new Json(fields.get(name)) : EMPTY;
  }

  <T> T required(String name, Class<T> type) {
    Object field = get(name).value;
    require(type.isInstance(field));
    return type.cast(field);
  }

  /** Reads a required field that is an integer from 0 to {@link #COUNT_MAX}. */
  long count(String name) {
    long count = required(name, Long.class);
    require(count >= 0 && count <= COUNT_MAX);
    return count;
  }

  boolean isObject() {
    return value instanceof Map;
  }

  String text(String name) {
    return get(name).value instanceof String text ? text : "";
  }

  long number(String name) {
    return get(name).value instanceof Number number ? number.longValue() : 0;
  }

  /** Whether the field is present and {@code true}. */
  boolean is(String name) {
    return Boolean.TRUE.equals(get(name).value);
  }

  List<Json> list(String name) {
    return get(name).value instanceof List<?> items
        ? items.stream().map(Json::new).toList()
        : List.of();
  }

  /** Reads an optional object whose values must all be strings, such as a grant's metadata. */
  Map<String, String> pairs(String name) {
    Json object = get(name);
    Map<String, String> pairs = new HashMap<>();
    if (object.value instanceof Map<?, ?> fields) {
      for (Object key : fields.keySet()) {
        pairs.put(key.toString(), object.required(key.toString(), String.class));
      }
    }
    return pairs;
  }

  /**
   * Writes maps, lists, strings, numbers and booleans as JSON. The client also uses this method to
   * quote a lock's name in a message.
   */
  static String write(Object value) {
    return append(new StringBuilder(), value).toString();
  }

  private static StringBuilder append(StringBuilder out, Object value) {
    String comma = "";
    if (value instanceof Map<?, ?> fields) {
      out.append('{');
      for (var field : fields.entrySet()) {
        append(append(out.append(comma), field.getKey()).append(':'), field.getValue());
        comma = ",";
      }
      return out.append('}');
    }
    if (value instanceof List<?> items) {
      out.append('[');
      for (Object item : items) {
        append(out.append(comma), item);
        comma = ",";
      }
      return out.append(']');
    }
    return value instanceof String text ? quote(out, text) : out.append(value);
  }

  private static StringBuilder quote(StringBuilder out, String text) {
    out.append('"');
    for (char it : text.toCharArray()) {
      // Surrogates are escaped, because encoding to UTF-8 would turn an unpaired surrogate into
      // "?". The request would then name another lock.
      if (it >= ' ' && it != '"' && it != '\\' && !Character.isSurrogate(it)) {
        out.append(it);
      } else {
        out.append("\\u").append(HexFormat.of().toHexDigits(it));
      }
    }
    return out.append('"');
  }

  /**
   * A recursive-descent parser. On bad input it throws an IllegalArgumentException, or an
   * IndexOutOfBoundsException if it runs past the end or meets an unknown escape.
   */
  private static final class Parser {
    /** Bounds the recursion, so that a deeply nested response cannot overflow the stack. */
    private static final int DEPTH_MAX = 64;

    /** Up to 18 digits always fit into a long. */
    private static final Pattern INTEGER = Pattern.compile("-?\\d{1,18}");

    private final String text;

    /** The index of the next character to read. */
    private int at;

    Parser(String text) {
      this.text = text;
    }

    /** Skips white space, and returns the next character without consuming it. */
    char next() {
      while (" \t\r\n".indexOf(text.charAt(at)) >= 0) {
        at++;
      }
      return text.charAt(at);
    }

    Object value(int depth) {
      require(depth < DEPTH_MAX);
      if (next() == '"') {
        return string();
      }
      if (take('{')) {
        return object(depth);
      }
      return take('[') ? array(depth) : literal();
    }

    private Map<String, Object> object(int depth) {
      Map<String, Object> fields = new HashMap<>();
      for (boolean more = !take('}'); more; more = goesOn('}')) {
        String name = string();
        require(take(':'));
        fields.put(name, value(depth + 1));
      }
      return fields;
    }

    private List<Object> array(int depth) {
      List<Object> items = new ArrayList<>();
      for (boolean more = !take(']'); more; more = goesOn(']')) {
        items.add(value(depth + 1));
      }
      return items;
    }

    private Object literal() {
      int start = at;
      while (",]} \t\r\n\0".indexOf(text.charAt(at)) < 0) {
        at++;
      }
      return switch (text.substring(start, at)) {
        case "true" -> true;
        case "false" -> false;
        case "null" -> null;
        default -> number(text.substring(start, at));
      };
    }

    private String string() {
      require(take('"'));
      StringBuilder read = new StringBuilder();
      for (char it = text.charAt(at++); it != '"'; it = text.charAt(at++)) {
        if (it != '\\') {
          read.append(it);
        } else if (text.charAt(at++) == 'u') {
          read.append((char) HexFormat.fromHexDigits(text, at, at + 4));
          at += 4;
        } else {
          // Look the letter after the backslash up in one string, and take its match in the other.
          read.append("\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(text.charAt(at - 1))));
        }
      }
      return read.toString();
    }

    /** Consumes a comma and returns true, or consumes the closing bracket and returns false. */
    private boolean goesOn(char end) {
      boolean more = take(',');
      require(more || take(end));
      return more;
    }

    /** Consumes the next character if it is the wanted one, and returns whether it was. */
    private boolean take(char wanted) {
      boolean isThere = next() == wanted;
      at += isThere ? 1 : 0;
      return isThere;
    }

    private static Object number(String text) {
      if (INTEGER.matcher(text).matches()) {
        return Long.valueOf(text);
      }
      return Double.valueOf(text);
    }
  }
}
