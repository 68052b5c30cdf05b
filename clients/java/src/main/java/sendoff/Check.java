package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Map;
import java.util.UUID;

/** The input rules that all clients share. */
final class Check {
    static final int BODY_BYTES_MAX = 16 << 20;
    static final int NAME_BYTES_MAX = 255;

    private Check() {}

    static void that(boolean holds, String otherwise) {
        if (!holds) throw new SendoffException("invalid", otherwise);
    }

    static void size(String what, long size, int limit) {
        if (size > limit) throw new SendoffException("too_large", "the " + what + " has more than " + limit + " bytes");
    }

    static byte[] utf8(String what, String text) {
        that(text != null && UTF_8.newEncoder().canEncode(text), "the " + what + " is null or has an unpaired surrogate");
        return text.getBytes(UTF_8);
    }

    /** Other types are refused because their toString() may differ between runs. */
    static String text(String what, Object value, int bytesMax) {
        that(value instanceof String || value instanceof UUID || value instanceof Long || value instanceof Integer,
            "the " + what + " must be a String, UUID, Long or Integer");
        String text = value.toString();
        that(text.indexOf(0) < 0, "the " + what + " has a NUL");
        size(what, utf8(what, text).length, bytesMax);
        return text;
    }

    static String filled(String what, Object value) {
        String text = text(what, value, 1024);
        that(!text.isEmpty(), "the " + what + " is empty");
        return text;
    }

    static String name(String what, Object value) {
        String name = text(what, value, NAME_BYTES_MAX);
        that(name.matches("\\P{Cc}+"), "the " + what + " is empty or has a control character");
        return name;
    }

    static void headers(Map<String, String> headers) {
        long size = 0;
        for (var header : headers.entrySet()) {
            that(header.getKey().matches("[^\\p{Cc}\\p{Z}:]+"), "a header name is empty or has a space, colon or control character");
            that(header.getValue().matches("[^\0\r\n]*"), "header " + header.getKey() + " has a NUL or a line break");
            size += utf8("header name", header.getKey()).length + utf8("header value", header.getValue()).length;
        }
        size("set of headers", size, 64 << 10);
    }

    static void pattern(String pattern) {
        that(!("." + topic(pattern)).contains(".>."), "> must come last in a topic pattern");

        for (String token : pattern.split("\\.")) {
            boolean isWildcard = token.equals("*") || token.equals(">");
            boolean looksLikeOne = token.matches("\\+|.*[*>].*|.*[#%]");
            that(isWildcard || !looksLikeOne,
                "in a topic pattern, " + token + " is not a wildcard; write * for one token, or > for the rest");
        }
    }

    static String topic(String topic) {
        that(!name("topic", topic).startsWith("$sendoff."), "topics that begin with $sendoff. are reserved");
        return topic;
    }
}
