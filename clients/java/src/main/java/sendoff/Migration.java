package sendoff;

import static java.lang.System.Logger.Level.INFO;
import static java.lang.System.Logger.Level.WARNING;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MINUTES;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.io.File;
import java.io.IOException;
import java.io.OutputStream;
import java.util.Optional;

/** Runs {@code sendoff migrate}. */
final class Migration {
    private static final int LIMIT_MINUTES = 30;
    private static final int OUTPUT_BYTES_MAX = 16 << 10;

    private Migration() {}

    static boolean mayHaveStore(ProcessBuilder command) {
        return new File("sendoff.toml").exists() || command.environment().entrySet().stream()
            .anyMatch(variable -> variable.getKey().matches("SENDOFF_(STORE|CONFIG)") && !variable.getValue().isEmpty());
    }

    /** Migrates the pool's database as that role, or else as the login. */
    static void runAs(Optional<String> role, String poolUrl, ProcessBuilder command) {
        if (role.isPresent()) {
            try {
                command.environment().put("SENDOFF_STORE", JdbcUrl.withRole(poolUrl, role.get()));
                run(command);
                return;
            } catch (SendoffException error) {
                if (!error.getMessage().contains("unsupported startup parameter")) throw error;
                Sendoff.LOG.log(WARNING, "the pooler refuses the pool's role " + role.get() + ", so the login migrates");
            }
        }

        command.environment().put("SENDOFF_STORE", poolUrl);
        run(command);
    }

    static void run(ProcessBuilder command) {
        Process process = Binary.start(command.redirectErrorStream(true));
        try {
            var output = Threads.supply("migrate", () -> read(process));
            if (!process.waitFor(LIMIT_MINUTES, MINUTES)) {
                throw new SendoffException("timeout", "the migration has not finished in " + LIMIT_MINUTES + " minutes");
            }
            String text = output.completeOnTimeout("", Relay.EXIT_SECONDS, SECONDS).join();
            if (process.exitValue() != 0) {
                throw Binary.error("migrate", "cannot migrate the database of the pool or of the option `store`: " + text);
            }
            Sendoff.LOG.log(INFO, text);
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
            throw new SendoffException("migrate", "the migration was interrupted");
        } finally {
            process.destroyForcibly();
        }
    }

    private static String read(Process process) {
        try (var output = process.getInputStream()) {
            String text = new String(output.readNBytes(OUTPUT_BYTES_MAX), UTF_8).strip();
            output.transferTo(OutputStream.nullOutputStream());
            return text;
        } catch (IOException error) {
            return "cannot read the output of sendoff migrate";
        }
    }
}
