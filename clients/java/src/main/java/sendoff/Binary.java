package sendoff;

import static java.nio.file.LinkOption.NOFOLLOW_LINKS;
import static java.nio.file.StandardOpenOption.CREATE;
import static java.nio.file.StandardOpenOption.WRITE;

import java.io.IOException;
import java.io.OutputStream;
import java.net.URL;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.FileTime;
import java.nio.file.attribute.PosixFilePermission;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.time.Instant;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.zip.CRC32;
import java.util.zip.CheckedInputStream;

/** Finds the {@code sendoff} program, and extracts it if it is in a jar. */
final class Binary {
    private static final Set<PosixFilePermission> PRIVATE = PosixFilePermissions.fromString("rwx------");
    private static final Duration KEEP_UNUSED = Duration.ofHours(1);
    private static final int LOCK_TRIES = 600;
    private static final Map<String, String> NAMES = new ConcurrentHashMap<>();

    private Binary() {}

    static String find(String option) {
        String given = option == null ? System.getenv("SENDOFF_BINARY") : option;
        if (given != null && !given.isEmpty()) return given;
        URL packaged = Binary.class.getClassLoader().getResource(resource(System.getProperty("os.name"), System.getProperty("os.arch")));
        if (packaged == null) return "sendoff";
        try {
            return extract(packaged, Path.of(System.getProperty("java.io.tmpdir"))).toString();
        } catch (IOException | InterruptedException error) {
            throw new SendoffException("binary", "cannot extract sendoff (" + error + "); set java.io.tmpdir or SENDOFF_BINARY");
        }
    }

    /** With the names of os-maven-plugin. */
    static String resource(String system, String processor) {
        if (system.startsWith("Windows")) throw new SendoffException("binary", "sendoff does not run on Windows; use WSL or Docker");
        String os = system.startsWith("Mac") ? "osx" : system.toLowerCase(Locale.ROOT);
        return "sendoff/bin/" + os + "-" + processor.replace("amd64", "x86_64").replace("aarch64", "aarch_64") + "/sendoff";
    }

    static Process start(ProcessBuilder command) {
        try {
            return command.start();
        } catch (IOException error) {
            String why = (error.getCause() == null ? error : error.getCause()).getMessage();
            throw new SendoffException("binary", "cannot run " + command.command().get(0) + " (" + why + ");"
                + " add the jar sendoff:sendoff-cli for this platform (it is not on Maven Central),"
                + " put sendoff on the PATH, or set SENDOFF_BINARY");
        }
    }

    /** The program does not know the names of Spring's properties. */
    static SendoffException error(String code, String text) {
        return new SendoffException(code, text.replace("the option `store`", "the option `store` (sendoff.worker.store in Spring Boot)"));
    }

    /** All of a user's processes share one copy of each version, so that kills leave nothing behind. */
    static synchronized Path extract(URL packaged, Path temporary) throws IOException, InterruptedException {
        Path folder = privateFolder(temporary);
        Path program = folder.resolve(name(packaged));
        try (var lock = FileChannel.open(folder.resolve("lock"), CREATE, WRITE)) {
            for (int tries = 0; lock.tryLock() == null; tries++) {
                if (tries == LOCK_TRIES) throw new IOException("another process has locked " + folder);
                Thread.sleep(100);
            }
            if (!Files.exists(program)) copy(packaged, folder.resolve("partial"), program);
            Files.setLastModifiedTime(program, FileTime.from(Instant.now()));
            // A running relay does not need its file, and a restart extracts it again.
            try (var versions = Files.newDirectoryStream(folder, "sendoff-*")) {
                for (Path each : versions) {
                    if (Files.getLastModifiedTime(each).toInstant().plus(KEEP_UNUSED).isBefore(Instant.now())) Files.delete(each);
                }
            }
        }
        return program;
    }

    private static Path privateFolder(Path temporary) throws IOException {
        // A container's user may have no name.
        Path probe = Files.createTempFile(temporary, "sendoff", null);
        Object user = Files.getAttribute(probe, "unix:uid");
        Files.delete(probe);
        Path folder = Files.createDirectories(temporary.resolve("sendoff-" + user), PosixFilePermissions.asFileAttribute(PRIVATE));
        var found = Files.readAttributes(folder, "unix:uid,permissions,isDirectory", NOFOLLOW_LINKS);
        if (!found.equals(Map.of("uid", user, "permissions", PRIVATE, "isDirectory", true))) {
            throw new IOException(folder + " is not a private folder of this user");
        }
        return folder;
    }

    private static String name(URL packaged) throws IOException {
        if (!NAMES.containsKey(packaged.toString())) {
            try (var bytes = new CheckedInputStream(packaged.openStream(), new CRC32())) {
                long size = bytes.transferTo(OutputStream.nullOutputStream());
                NAMES.put(packaged.toString(), "sendoff-%x-%x".formatted(size, bytes.getChecksum().getValue()));
            }
        }
        return NAMES.get(packaged.toString());
    }

    private static void copy(URL packaged, Path partial, Path program) throws IOException {
        try (var bytes = packaged.openStream()) {
            Files.copy(bytes, partial, StandardCopyOption.REPLACE_EXISTING);
        }
        try (var file = FileChannel.open(partial, WRITE)) {
            file.force(true);
        }
        Files.move(Files.setPosixFilePermissions(partial, PRIVATE), program, StandardCopyOption.ATOMIC_MOVE);
    }
}
