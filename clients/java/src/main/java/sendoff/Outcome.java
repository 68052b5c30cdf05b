package sendoff;

import java.util.Map;
import java.util.TreeMap;

/** How a barrier's member ended. The error and the result, which is JSON, may be null. */
public record Outcome(boolean ok, String error, String result) {
    private static final int BYTES_MAX = 8192;

    public static Outcome success() {
        return new Outcome(true, null, null);
    }

    public static Outcome failure(String error) {
        return new Outcome(false, error, null);
    }

    /** A failure has to resolve its member, so it is cut to fit and never refused. */
    Map<String, Object> fields() {
        String text = error == null ? null : error.replaceAll("[\0\\p{Cs}]", "\ufffd");
        Json json;
        try {
            json = Json.parse(result);
            Check.that(json == null || !json.text().replace("\\\\", "").contains("\\u0000"), "the result has a NUL");
            Check.size("outcome", Json.size(fields(ok || text == null ? text : "...", json)), BYTES_MAX);
        } catch (SendoffException refusal) {
            if (ok) throw refusal;
            json = null;
            text = (text == null ? "" : text + " ") + "(result omitted)";
        }
        if (Json.size(fields(text, json)) <= BYTES_MAX) return fields(text, json);
        int room = BYTES_MAX - Json.size(fields("...", json));
        for (int end = 0; ; end = text.offsetByCodePoints(end, 1)) {
            room -= Json.size(Character.toString(text.codePointAt(end))) - Json.size("");
            if (room < 0) return fields(text.substring(0, end) + "...", json);
        }
    }

    private Map<String, Object> fields(String text, Json json) {
        var fields = new TreeMap<String, Object>(Map.of("ok", ok));
        if (text != null) fields.put("error", text);
        if (json != null) fields.put("result", json);
        return fields;
    }
}
