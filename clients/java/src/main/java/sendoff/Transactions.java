package sendoff;

import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;

/** Where {@link Sendoff} finds the application's transaction. */
public interface Transactions {
    @FunctionalInterface
    interface Call<A, T> {
        T on(A argument) throws SQLException;
    }

    @FunctionalInterface
    interface Work<T, E extends Exception> {
        T run() throws E;
    }

    <T> T read(Call<Connection, T> call) throws SQLException;

    /** Throws {@code no_transaction} unless the call would commit with the application's writes. */
    <T> T write(Call<Connection, T> call) throws SQLException;

    /** Runs work in a transaction that cannot commit if the work throws. */
    <T, E extends Exception> T atomically(Work<T, E> work) throws E;

    /** Runs work in a new transaction at an isolation level. The connection gets its previous level back. */
    default <T, E extends Exception> T atomically(Subscriber.Isolation level, Work<T, E> work) throws E {
        throw new SendoffException("invalid", getClass().getName() + " cannot set an isolation level");
    }

    /** Runs one write and commits it, apart from any transaction of the caller. Throws {@code invalid} if it cannot. */
    default <T, E extends Exception> T separately(Work<T, E> write, int secondsMax) throws E {
        throw new SendoffException("invalid", "sendInOwnTransaction needs a DataSource or Spring's bean, not a single connection");
    }

    /** Runs a cleanup in a transaction of its own once the current one has committed. Returns false if that is not supported. */
    default boolean afterCommit(Call<Connection, ?> cleanup) {
        return false;
    }

    /** For a manager whose commit may succeed although the database has rolled back: asks afterwards whether it has committed. */
    default void confirmCommit(Call<Connection, Boolean> hasCommitted) {}

    /** Forgets what the last message has cached, so that another can share its transaction. Returns false if it must commit first. */
    default boolean resetForNextMessage() {
        return true;
    }

    /** Throws if the current transaction is known to commit after an exception. */
    default void requireRollbackOnException() {}

    /** The time until the transaction's timeout, rounded up, or 0 if it has none. Throws if the timeout has passed. */
    default int secondsLeft() {
        return 0;
    }

    /** The pool in which {@link #atomically} begins a transaction for each thread. A {@link Worker} needs one. */
    default DataSource dataSource() {
        return null;
    }

    /** Whether this thread is known to be in a transaction. */
    default boolean isOpen() {
        return false;
    }

    /** For a manager that lets a handler end or replace its transaction: the one that is active, or null. */
    default Object activeTransaction() {
        return null;
    }

    /** Returns the exception to throw for a {@code database} error. */
    default RuntimeException translate(SendoffException error) {
        return error;
    }
}
