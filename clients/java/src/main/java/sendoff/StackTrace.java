package sendoff;

import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;

/** Writes the stack that operators see. It has no exception's message, which may quote a value. */
final class StackTrace {
    /** An exception can make up a new cause at each call. */
    private static final int CAUSES_MAX = 100;

    private StackTrace() {}

    /**
     * The root cause comes first, because the relay cuts a long stack from its end.
     * Each wrapper follows with the frames that its causes do not have.
     */
    static String of(Throwable error) {
        List<Throwable> chain = rootFirst(error);
        var lines = new ArrayList<String>();
        var written = new HashSet<String>();

        for (Throwable each : chain) {
            if (chain.size() > 1) lines.add((lines.isEmpty() ? "root cause " : "wrapped in ") + each.getClass().getName());

            List<String> frames = Stream.of(each.getStackTrace()).map(StackTrace::line).filter(line -> !written.contains(line)).toList();
            lines.addAll(frames);
            written.addAll(frames);
        }
        return String.join("\n", lines);
    }

    private static List<Throwable> rootFirst(Throwable error) {
        Set<Throwable> seen = Collections.newSetFromMap(new IdentityHashMap<>());
        var chain = new ArrayList<Throwable>();

        Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(CAUSES_MAX).filter(seen::add).forEach(chain::add);
        Collections.reverse(chain);
        return chain;
    }

    /** Leaves out the class loader's name, because the relay knows a library's frame by how it begins. */
    private static String line(StackTraceElement frame) {
        return "at " + new StackTraceElement(null, frame.getModuleName(), null, frame.getClassName(), frame.getMethodName(),
            frame.getFileName(), frame.getLineNumber());
    }
}
