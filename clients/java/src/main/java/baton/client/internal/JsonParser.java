package baton.client.internal;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;

/** Reads JSON into maps, lists, strings, longs, doubles and booleans. */
final class JsonParser {
  private static final int DEPTH_MAX = 64;

  private final String text;
  private int at;

  JsonParser(String text) {
    this.text = text;
  }

  Object document() {
    try {
      Object value = value(0);
      require(text.substring(at).isBlank());
      return value;
    } catch (IndexOutOfBoundsException e) {
      throw new IllegalArgumentException("invalid JSON at character " + at, e);
    }
  }

  private Object value(int depth) {
    require(depth < DEPTH_MAX);
    if (take('{')) {
      Map<String, Object> object = new HashMap<>();
      while (!take('}')) {
        require((object.isEmpty() || take(',')) && take('"'));
        String name = string();
        require(take(':'));
        object.put(name, value(depth + 1));
      }
      return object;
    }
    if (take('[')) {
      List<Object> items = new ArrayList<>();
      while (!take(']')) {
        require(items.isEmpty() || take(','));
        items.add(value(depth + 1));
      }
      return items;
    }
    return take('"') ? string() : literal();
  }

  private Object literal() {
    int start = at;
    while (at < text.length() && ",]} \t\r\n".indexOf(text.charAt(at)) < 0) {
      at++;
    }
    String word = text.substring(start, at);
    if (word.equals("null")) {
      return null;
    }
    if (word.equals("true") || word.equals("false")) {
      return Boolean.valueOf(word);
    }
    try {
      return Long.valueOf(word);
    } catch (NumberFormatException e) {
      return Double.valueOf(word);
    }
  }

  private String string() {
    StringBuilder out = new StringBuilder();
    for (char c = text.charAt(at++); c != '"'; c = text.charAt(at++)) {
      if (c != '\\') {
        out.append(c);
      } else if (text.charAt(at) == 'u') {
        out.append((char) HexFormat.fromHexDigits(text, at + 1, at + 5));
        at += 5;
      } else {
        out.append("\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(text.charAt(at++))));
      }
    }
    return out.toString();
  }

  private boolean take(char wanted) {
    while (text.charAt(at) <= ' ') {
      at++;
    }
    boolean found = text.charAt(at) == wanted;
    at += found ? 1 : 0;
    return found;
  }

  private void require(boolean condition) {
    if (!condition) {
      throw new IllegalArgumentException("invalid JSON at character " + at);
    }
  }
}
