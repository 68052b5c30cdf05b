package sendoff;

import static java.util.stream.Collectors.joining;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Valid JSON text without spacing. The JDK has no JSON library. */
record Json(String text) {
    private static final int DEPTH_MAX = 64;
    private static final Pattern TOKEN = Pattern.compile("\\G[ \t\r\n]*+(\\z|[\\[\\]{}:,]|true|false|null"
        + "|-?(?:0|[1-9]\\d*)(?:\\.\\d+)?(?:[eE][+-]?\\d+)?"
        + "|\"(?:[^\"\\\\\\x00-\\x1f]++|\\\\[\"\\\\/bfnrt]|\\\\u\\p{XDigit}{4})*+\")");

    /** Checks the caller's text, which must not be able to add fields to the command around it. */
    static Json parse(String text) {
        if (text == null) return null;
        Check.utf8("JSON", text);
        var parser = new Parser(TOKEN.matcher(text), new StringBuilder());
        parser.document();
        return new Json(parser.compact.toString());
    }

    /** Returns maps, lists, strings, booleans and null. A number stays a {@code Json}. */
    static Object read(String text) {
        return new Parser(TOKEN.matcher(text), null).document();
    }

    @SuppressWarnings("unchecked")
    static <T> T field(Object object, String name) {
        return (T) ((Map<?, ?>) object).get(name);
    }

    static long number(Object object, String name) {
        return Long.parseLong(Json.<Json>field(object, name).text);
    }

    static String write(Object value) {
        if (value instanceof Json json) return json.text;
        if (value instanceof List<?> list) return list.stream().map(Json::write).collect(joining(",", "[", "]"));
        if (value instanceof Map<?, ?> map) {
            return map.keySet().stream().map(name -> write(name) + ":" + write(map.get(name))).collect(joining(",", "{", "}"));
        }
        return value instanceof String text ? text.codePoints().mapToObj(Json::escape).collect(joining("", "\"", "\"")) : "" + value;
    }

    static int size(Object value) {
        return Check.utf8("JSON", write(value)).length;
    }

    private static String escape(int character) {
        int known = "\"\\\b\f\n\r\t".indexOf(character);
        if (known >= 0) return "\\" + "\"\\bfnrt".charAt(known);
        return character < ' ' ? "\\u%04x".formatted(character) : Character.toString(character);
    }

    private static String unquote(String token) {
        var text = new StringBuilder(token.length());
        int from = 1;
        for (int at = token.indexOf('\\'); at >= 0; at = token.indexOf('\\', from)) {
            text.append(token, from, at);
            int known = "\"\\/bfnrt".indexOf(token.charAt(at + 1));
            from = at + (known >= 0 ? 2 : 6);
            text.append(known >= 0 ? "\"\\/\b\f\n\r\t".charAt(known) : (char) Integer.parseInt(token, at + 2, from, 16));
        }
        return text.append(token, from, token.length() - 1).toString();
    }

    private static void expect(boolean holds) {
        Check.that(holds, "the JSON is malformed, or nested deeper than " + DEPTH_MAX + " levels");
    }

    private record Parser(Matcher tokens, StringBuilder compact) {
        Object document() {
            Object value = value(next(), 0);
            expect(next().isEmpty());
            return value;
        }

        String next() {
            expect(tokens.find());
            if (compact != null) compact.append(tokens.group(1));
            return tokens.group(1);
        }

        Object value(String first, int depth) {
            expect(!List.of("", "]", "}", ":", ",").contains(first));
            return switch (first.charAt(0)) {
                case '{', '[' -> container(first.equals("{"), depth);
                case '"' -> unquote(first);
                case 't', 'f' -> first.equals("true");
                case 'n' -> null;
                default -> new Json(first);
            };
        }

        Object container(boolean isObject, int depth) {
            expect(depth < DEPTH_MAX);
            var fields = new HashMap<String, Object>();
            var items = new ArrayList<Object>();
            boolean needsComma = false;
            for (String token = next(); !token.equals(isObject ? "}" : "]"); token = next()) {
                if (needsComma) expect(token.equals(","));
                String item = needsComma ? next() : token;
                if (isObject) expect(item.startsWith("\"") && next().equals(":"));
                if (isObject) fields.put(unquote(item), value(next(), depth + 1));
                else items.add(value(item, depth + 1));
                needsComma = true;
            }
            return isObject ? fields : items;
        }
    }
}
