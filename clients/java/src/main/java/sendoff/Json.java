package sendoff;

import static java.util.stream.Collectors.joining;

import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Valid JSON text without spacing. The JDK has no JSON library. */
record Json(String text) {
    private static final int DEPTH_MAX = 64;
    private static final Pattern TOKEN = Pattern.compile("\\G[ \t\r\n]*+(\\z|[\\[\\]{}:,]|true|false|null"
        + "|-?(?:0|[1-9]\\d*)(?:\\.\\d+)?(?:[eE][+-]?\\d+)?"
        + "|\"(?:[^\"\\\\\\x00-\\x1f]|\\\\[\"\\\\/bfnrt]|\\\\u\\p{XDigit}{4})*+\")");

    /** Checks the caller's text, which must not be able to add fields to the command around it. */
    static Json parse(String text) {
        if (text == null) return null;
        Check.utf8("JSON", text);
        var parser = new Parser(TOKEN.matcher(text), new StringBuilder());
        parser.value(parser.next(), 0);
        expect(parser.next().isEmpty());
        return new Json(parser.compact.toString());
    }

    static String write(Object value) {
        if (value instanceof Json json) return json.text;
        if (value instanceof List<?> list) return list.stream().map(Json::write).collect(joining(",", "[", "]"));
        if (value instanceof Map<?, ?> map) {
            return map.keySet().stream().map(name -> write(name) + ":" + write(map.get(name))).collect(joining(",", "{", "}"));
        }
        return value instanceof String text ? text.codePoints().mapToObj(Json::escape).collect(joining("", "\"", "\"")) : value.toString();
    }

    static int size(Object value) {
        return Check.utf8("JSON", write(value)).length;
    }

    private static String escape(int character) {
        int known = "\"\\\b\f\n\r\t".indexOf(character);
        if (known >= 0) return "\\" + "\"\\bfnrt".charAt(known);
        return character < ' ' ? "\\u%04x".formatted(character) : Character.toString(character);
    }

    private static void expect(boolean holds) {
        Check.that(holds, "the JSON is malformed, or nested deeper than " + DEPTH_MAX + " levels");
    }

    private record Parser(Matcher tokens, StringBuilder compact) {
        String next() {
            expect(tokens.find());
            compact.append(tokens.group(1));
            return tokens.group(1);
        }

        void value(String first, int depth) {
            expect(!List.of("", "]", "}", ":", ",").contains(first));
            boolean isObject = first.equals("{");
            if (!isObject && !first.equals("[")) return;
            expect(depth < DEPTH_MAX);
            boolean needsComma = false;
            for (String token = next(); !token.equals(isObject ? "}" : "]"); token = next()) {
                if (needsComma) expect(token.equals(","));
                String item = needsComma ? next() : token;
                if (isObject) expect(item.startsWith("\"") && next().equals(":"));
                value(isObject ? next() : item, depth + 1);
                needsComma = true;
            }
        }
    }
}
