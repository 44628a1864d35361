package baton.client.internal;

import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** A JSON value. A field that is missing or has another type reads as null, 0, false or empty. */
public record Json(Object value) {
  /** Throws {@link IllegalArgumentException} if the text is not JSON. */
  public static Json parse(String text) {
    return new Json(new JsonParser(text).document());
  }

  /** A mutable object from names and values in turn, without the null values. */
  public static Map<String, Object> object(Object... pairs) {
    Map<String, Object> object = new LinkedHashMap<>();
    for (int i = 0; i < pairs.length; i += 2) {
      if (pairs[i + 1] != null) {
        object.put((String) pairs[i], pairs[i + 1]);
      }
    }
    return object;
  }

  public Json get(String name) {
    return new Json(value instanceof Map<?, ?> map ? map.get(name) : null);
  }

  public boolean has(String name) {
    return get(name).value != null;
  }

  public String text(String name) {
    return get(name).value instanceof String text ? text : null;
  }

  public long number() {
    return value instanceof Number number ? number.longValue() : 0;
  }

  public long number(String name) {
    return get(name).number();
  }

  public boolean is(String name) {
    return Boolean.TRUE.equals(get(name).value);
  }

  public List<Json> list() {
    return value instanceof List<?> list ? list.stream().map(Json::new).toList() : List.of();
  }

  public List<Json> list(String name) {
    return get(name).list();
  }

  public List<String> texts(String name) {
    return list(name).stream().map(item -> String.valueOf(item.value)).toList();
  }

  @Override
  public String toString() {
    StringBuilder out = new StringBuilder();
    write(out, value);
    return out.toString();
  }

  private static void write(StringBuilder out, Object value) {
    String separator = "";
    if (value instanceof Map<?, ?> map) {
      out.append('{');
      for (Map.Entry<?, ?> field : map.entrySet()) {
        write(out.append(separator), field.getKey());
        write(out.append(':'), field.getValue());
        separator = ",";
      }
      out.append('}');
    } else if (value instanceof Collection<?> items) {
      out.append('[');
      for (Object item : items) {
        write(out.append(separator), item);
        separator = ",";
      }
      out.append(']');
    } else if (value instanceof String text) {
      out.append('"');
      for (char c : text.toCharArray()) {
        if (c < ' ' || c == '"' || c == '\\') {
          out.append(String.format("\\u%04x", (int) c));
        } else {
          out.append(c);
        }
      }
      out.append('"');
    } else {
      out.append(value);
    }
  }
}
