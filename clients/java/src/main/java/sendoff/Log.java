package sendoff;

import static java.lang.System.Logger.Level.DEBUG;
import static java.lang.System.Logger.Level.ERROR;
import static java.lang.System.Logger.Level.INFO;
import static java.lang.System.Logger.Level.WARNING;

import java.util.Map;
import java.util.TreeMap;

/** The application's logger. Its exceptions are ignored, so that they cannot leave a delivery unanswered. */
record Log(System.Logger logger) {
    void log(System.Logger.Level level, String text) {
        log(level, text, null);
    }

    /** Returns false if the logger has failed. */
    boolean log(System.Logger.Level level, String text, Throwable error) {
        try {
            logger.log(level, text, error);
            return true;
        } catch (RuntimeException loggersError) {
            return false;
        }
    }

    /** Passes on a {@code log} line of the relay. */
    void forward(Object line) {
        var level = switch (String.valueOf(Json.<Object>field(line, "level"))) {
            case "debug" -> DEBUG;
            case "warn" -> WARNING;
            case "error" -> ERROR;
            default -> INFO;
        };
        var text = new StringBuilder(Json.<String>field(line, "message"));
        new TreeMap<>(Json.<Map<String, Object>>field(line, "fields"))
            .forEach((name, value) -> text.append(' ').append(name).append('=').append(Json.write(value)));
        log(level, text.toString());
    }
}
