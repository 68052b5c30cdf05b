package sendoff;

import java.sql.SQLException;

/**
 * Every error of this library, though Spring's retryable type wraps a conflict. It never quotes a body or a secret.
 *
 * <p>The {@code code()} is {@code no_transaction}, {@code duplicate}, {@code invalid}, {@code too_large}, {@code signature},
 * {@code corrupt}, {@code database}, {@code binary}, {@code migrate}, {@code relay}, {@code timeout}, {@code stopped},
 * {@code claim_lost}, {@code rejected} or a barrier's refusal.
 *
 * <p>After {@code database}, Spring's transaction is rollback-only; with plain JDBC, roll back yourself. Under Spring, a
 * deadlock or serialization failure is a retryable {@code CannotAcquireLockException}, caused by the {@code SendoffException}.
 */
public final class SendoffException extends RuntimeException {
    private static final long serialVersionUID = 1;
    private final String code;
    private boolean isUndecodable;
    private boolean isFinal;

    public SendoffException(String code, String detail) {
        super(code + ": " + detail);
        this.code = code;
    }

    /** Throw this in a handler to have the message quarantined instead of retried. */
    public static SendoffException reject(String reason) {
        return new SendoffException("rejected", reason);
    }

    /** Rejects a message whose body does not decode. The relay tries such a message again after a deploy. */
    public static SendoffException undecodable(String reason) {
        var rejection = reject(reason);
        rejection.isUndecodable = true;
        return rejection;
    }

    /** Rejects a message whose handler must not run again, even if the message shared a transaction. */
    static SendoffException rejectFinally(String reason, Throwable cause) {
        var rejection = reject(reason);
        rejection.isFinal = true;
        rejection.initCause(cause);
        return rejection;
    }

    boolean isFinal() {
        return isFinal;
    }

    /** Stable, unlike the text. For {@code database}, the cause is an {@link SQLException}. */
    public String code() {
        return code;
    }

    static boolean isRejection(Throwable error) {
        return error instanceof SendoffException own && own.code.equals("rejected");
    }

    static boolean isUndecodable(Throwable error) {
        return error instanceof SendoffException own && own.isUndecodable;
    }

    static SendoffException of(SQLException error) {
        // Servers quote values in data and constraint errors, and after the first line of any other.
        String state = String.valueOf(error.getSQLState());
        String text = state.matches("2[23].*") ? "a value was refused" : String.valueOf(error.getMessage()).split("\n", 2)[0];
        var wrapped = new SendoffException("database", text + " (SQLSTATE " + state + ")");
        wrapped.initCause(new SQLException(text, error.getSQLState(), error.getErrorCode()));
        return wrapped;
    }
}
