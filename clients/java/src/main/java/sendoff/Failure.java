package sendoff;

import static java.util.stream.Collectors.joining;

import java.sql.SQLException;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** Describes an exception to the relay, which removes values and cuts long strings. */
final class Failure {
    /** Causes can form a cycle. */
    private static final int CAUSES_MAX = 16;
    private static final Pattern ROLLBACK_ERROR = Pattern.compile("Deadlock found|Record has changed|Lock wait timeout");

    private Failure() {}

    static Map<String, Object> describe(Throwable error) {
        return Map.of(
            "error", chain(error).limit(4).map(each -> text(each).lines().findFirst().orElse("")).collect(joining("; caused by ")),
            "detail", chain(error).map(Failure::text).collect(joining("\ncaused by ")),
            "stack", StackTrace.of(error));
    }

    /** Returns the outermost rejection or {@link RetryAfter} among an error and its causes, or else the error itself. */
    static Throwable unwrap(Throwable error) {
        return chain(error).filter(each -> each instanceof RetryAfter || SendoffException.isRejection(each)).findFirst().orElse(error);
    }

    static boolean isLostConnection(Throwable error) {
        return chain(error).anyMatch(each -> each instanceof SQLException sql && String.valueOf(sql.getSQLState()).matches("08.*|57P0.*"));
    }

    /** Whether the database has rolled the transaction back with this error, so that nothing was written afterwards. */
    static boolean isRollback(Throwable error) {
        return chain(error).anyMatch(each -> ROLLBACK_ERROR.matcher(text(each)).find());
    }

    /** MySQL's code 1290 also stands for other options, so only its text tells. */
    static boolean isReadOnly(Throwable error) {
        return chain(error).anyMatch(each -> each instanceof SQLException sql
            && ("25006".equals(sql.getSQLState()) || text(sql).matches(".*(--(super-)?read-only|read-only mode).*")));
    }

    /** Not toString(), which may print fields. */
    private static String text(Throwable error) {
        return error.getClass().getName() + (error.getMessage() == null ? "" : ": " + error.getMessage());
    }

    private static Stream<Throwable> chain(Throwable error) {
        return Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(CAUSES_MAX);
    }
}
