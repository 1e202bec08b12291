package leasehold;

import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;

/** A JSON value. A field that is absent or of another type reads as empty. */
record Json(Object value) {
  static final Json EMPTY = new Json(null);

  /** Returns {@link #EMPTY} for what is not JSON. */
  static Json parse(String text) {
    try {
      Parser parser = new Parser(text + "\0");
      Object value = parser.value(0);
      return parser.next() == 0 ? new Json(value) : EMPTY;
    } catch (IndexOutOfBoundsException | IllegalArgumentException malformed) {
      return EMPTY;
    }
  }

  Json get(String name) {
    return value instanceof Map<?, ?> fields ? new Json(fields.get(name)) : EMPTY;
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

  boolean is(String name) {
    return Boolean.TRUE.equals(get(name).value);
  }

  List<Json> list(String name) {
    return get(name).value instanceof List<?> items ? items.stream().map(Json::new).toList() : List.of();
  }

  static String write(Object value) {
    if (value instanceof Map<?, ?> fields) {
      var pairs = fields.entrySet().stream().map(it -> write(it.getKey()) + ":" + write(it.getValue()));
      return pairs.collect(Collectors.joining(",", "{", "}"));
    } else if (value instanceof List<?> items) {
      return items.stream().map(Json::write).collect(Collectors.joining(",", "[", "]"));
    } else if (value instanceof String text) {
      StringBuilder quoted = new StringBuilder("\"");
      for (char it : text.toCharArray()) {
        // An encoder would turn half a surrogate pair into "?", and so into another lock's name.
        boolean isPlain = it >= ' ' && it != '"' && it != '\\' && !Character.isSurrogate(it);
        quoted.append(isPlain ? String.valueOf(it) : String.format("\\u%04x", (int) it));
      }
      return quoted.append('"').toString();
    }
    return String.valueOf(value);
  }

  private static final class Parser {
    private static final int DEPTH_MAX = 64;
    private final String text;
    private int at;

    Parser(String text) {
      this.text = text;
    }

    /** Skips white space. */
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
      } else if (take('{')) {
        Map<String, Object> fields = new HashMap<>();
        for (boolean more = !take('}'); more; more = goesOn('}')) {
          String name = string();
          require(take(':'));
          fields.put(name, value(depth + 1));
        }
        return fields;
      } else if (take('[')) {
        List<Object> items = new ArrayList<>();
        for (boolean more = !take(']'); more; more = goesOn(']')) {
          items.add(value(depth + 1));
        }
        return items;
      }
      int start = at;
      while (",]} \t\r\n\0".indexOf(text.charAt(at)) < 0) {
        at++;
      }
      return switch (text.substring(start, at)) {
        case "true" -> true;
        case "false" -> false;
        case "null" -> null;
        default -> new BigDecimal(text.substring(start, at));
      };
    }

    private String string() {
      require(take('"'));
      StringBuilder read = new StringBuilder();
      for (char it = text.charAt(at++); it != '"'; it = text.charAt(at++)) {
        if (it != '\\') {
          read.append(it);
        } else if (text.charAt(at++) == 'u') {
          read.append((char) Integer.parseInt(text, at, at + 4, 16));
          at += 4;
        } else {
          read.append("\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(text.charAt(at - 1))));
        }
      }
      return read.toString();
    }

    private boolean goesOn(char end) {
      boolean more = take(',');
      require(more || take(end));
      return more;
    }

    private boolean take(char wanted) {
      boolean isThere = next() == wanted;
      at += isThere ? 1 : 0;
      return isThere;
    }

    private static void require(boolean holds) {
      if (!holds) {
        throw new IllegalArgumentException();
      }
    }
  }
}
