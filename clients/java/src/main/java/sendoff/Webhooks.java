package sendoff;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.net.URLDecoder;
import java.net.URLEncoder;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.time.Instant;
import java.util.Arrays;
import java.util.Base64;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/** Verifies and decodes webhook requests, as specified in docs/reference/deliveries.md. Thread-safe. */
public final class Webhooks {
    private static final String ENCODED_NAME = "sendoff-header-";
    private static final int TOLERANCE_SECONDS = 300;
    private final List<SecretKeySpec> keys;

    /** Send the reason as the body, which the relay stores. It is a rejection's text, a {@link RetryAfter}'s seconds, or null. */
    public record Response(int status, String reason) {
        /** The headers to send. */
        public Map<String, String> headers() {
            return (status == 425 || status == 429) && reason != null ? Map.of("Retry-After", reason) : Map.of();
        }
    }

    /** Takes the relay's secrets, separated by commas or whitespace. */
    public Webhooks(String secrets) {
        keys = words(secrets == null ? "" : secrets.replace(',', ' ')).stream().map(Webhooks::key).toList();
        Check.that(!keys.isEmpty() && keys.size() <= 8, "there must be 1 to 8 webhook secrets");
    }

    /**
     * Passes a verified request to the handler. An exception other than a rejection or a RetryAfter is logged, and gives status 500.
     *
     * <p>It verifies the signature over the raw bytes. In Spring MVC, take those as an {@code InputStream}, because
     * {@code @RequestBody} would refuse an empty body.
     */
    public Response respond(Map<String, List<String>> headers, InputStream body, Sendoff.Handler<?> handler) {
        try {
            return deliver(headers, body, handler);
        } catch (Exception error) {
            if (error instanceof InterruptedException) Thread.currentThread().interrupt();
            Sendoff.LOG.log(System.Logger.Level.ERROR, "a delivery failed", error);
            return new Response(500, null);
        }
    }

    /**
     * Like {@link #respond}, but returns only the status. Exceptions other than a rejection or a RetryAfter propagate.
     *
     * <p>With Spring MVC but without Boot, this call needs a {@code FailedDeliveryResolver} bean, or Spring may answer 200.
     */
    public <E extends Exception> int receive(Map<String, List<String>> headers, InputStream body, Sendoff.Handler<E> handler)
            throws E, IOException {
        return deliver(headers, body, handler).status();
    }

    private <E extends Exception> Response deliver(Map<String, List<String>> headers, InputStream body, Sendoff.Handler<E> handler)
            throws E, IOException {
        byte[] bytes = body.readNBytes(Check.BODY_BYTES_MAX + 1);
        if (bytes.length > Check.BODY_BYTES_MAX) return new Response(413, null);
        Message message;
        try {
            message = verify(headers, bytes);
        } catch (SendoffException error) {
            return refuse(error.code().equals("signature") ? 401 : 400, "a request", error);
        }
        try {
            handler.apply(message);
            return new Response(204, null);
        } catch (Exception error) {
            Throwable reason = Failure.unwrap(error);
            if (reason instanceof RetryAfter later) return postpone(later);
            if (!SendoffException.isRejection(reason)) throw error;
            return refuse(422, message, reason);
        }
    }

    /** Returns the request's message, or throws {@code signature} or {@code corrupt}. A null body counts as empty. */
    public Message verify(Map<String, List<String>> headers, byte[] body) {
        return verify(headers, body == null ? new byte[0] : body, Instant.now().getEpochSecond());
    }

    Message verify(Map<String, List<String>> request, byte[] body, long now) {
        var headers = new HashMap<String, String>();
        request.forEach((name, values) -> headers.put(name.toLowerCase(Locale.ROOT), String.join(", ", values)));
        String id = headers.getOrDefault("webhook-id", "");
        String timestamp = headers.getOrDefault("webhook-timestamp", "");
        var given = words(headers.get("webhook-signature"));
        if (keys.stream().map(key -> sign(key, id + "." + timestamp + ".", body))
                .noneMatch(expected -> given.stream().anyMatch(one -> MessageDigest.isEqual(expected, one.getBytes(UTF_8))))) {
            throw new SendoffException("signature", "the request is not signed with any of the secrets");
        }
        if (!timestamp.matches("[0-9]{1,18}") || Math.abs(now - Long.parseLong(timestamp)) > TOLERANCE_SECONDS) {
            throw new SendoffException("signature", "the timestamp is more than " + TOLERANCE_SECONDS + " s off; check the clocks");
        }
        Message message = decode(headers, body);
        // Only webhook-id is signed. Without this check, a replay could get past the inbox under another id.
        if (!id.equals(webhookId(message))) throw new SendoffException("corrupt", "webhook-id does not match the source and id");
        return message;
    }

    /** The relay delays only this message's key at a 425, and every message at a 429. */
    private static Response postpone(RetryAfter later) {
        long seconds = (long) Math.ceil(later.delayMs / 1000.0);
        return new Response(later.isPause ? 429 : 425, Long.toString(seconds));
    }

    private static Response refuse(int status, Object what, Throwable error) {
        Sendoff.LOG.log(System.Logger.Level.WARNING, "refused " + what + ": " + error.getMessage());
        return new Response(status, status == 422 ? error.getMessage().substring("rejected: ".length()) : null);
    }

    private static SecretKeySpec key(String secret) {
        boolean isBase64 = secret.matches("whsec_[A-Za-z0-9+/]+={0,2}") && secret.substring(6).length() % 4 == 0;
        byte[] key = isBase64 ? Base64.getDecoder().decode(secret.substring(6)) : new byte[0];
        Check.that(key.length >= 24 && key.length <= 64, "a webhook secret is not whsec_ followed by 24 to 64 bytes in Base64");
        return new SecretKeySpec(key, "HmacSHA256");
    }

    private static byte[] sign(SecretKeySpec key, String prefix, byte[] body) {
        try {
            var mac = Mac.getInstance(key.getAlgorithm());
            mac.init(key);
            mac.update(prefix.getBytes(UTF_8));
            return ("v1," + Base64.getEncoder().encodeToString(mac.doFinal(body))).getBytes(UTF_8);
        } catch (GeneralSecurityException error) {
            throw new IllegalStateException("every JDK supports HmacSHA256", error);
        }
    }

    private static String webhookId(Message message) {
        return URLEncoder.encode(message.source().replace("%", "%25").replace("/", "%2F") + "/" + message.id(), UTF_8)
            .replace("+", "%20").replace("*", "%2A").replace(".", "%2E").replace("%7E", "~").replace("%2F", "/").replace("%3A", ":");
    }

    private static Message decode(Map<String, String> headers, byte[] body) {
        try {
            var own = new HashMap<String, String>();
            for (String name : words(headers.get("sendoff-headers"))) own.put(name, read(headers, name.toLowerCase(Locale.ROOT)));
            for (String name : headers.keySet()) {
                if (!name.startsWith(ENCODED_NAME)) continue;
                own.put(utf8(HexFormat.of().parseHex(name.substring(ENCODED_NAME.length()))), read(headers, name));
            }
            return new Message(read(headers, "sendoff-id"), read(headers, "sendoff-source"), read(headers, "sendoff-topic"),
                headers.containsKey("sendoff-key") ? read(headers, "sendoff-key") : null, own, body, null);
        } catch (CharacterCodingException | IllegalArgumentException error) {
            throw new SendoffException("corrupt", "cannot decode a header");
        }
    }

    private static String read(Map<String, String> headers, String name) throws CharacterCodingException {
        String value = headers.get(name);
        if (value == null || !value.matches("\\p{ASCII}*")) throw new SendoffException("corrupt", name + " is missing or not ASCII");
        if (!words(headers.get("sendoff-encoded")).contains(name)) return value;
        // Through Latin-1, because URLDecoder would replace malformed UTF-8.
        return utf8(URLDecoder.decode(value.replace("+", "%2B"), ISO_8859_1).getBytes(ISO_8859_1));
    }

    private static String utf8(byte[] bytes) throws CharacterCodingException {
        return UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes)).toString();
    }

    private static List<String> words(String text) {
        return text == null || text.isBlank() ? List.of() : Arrays.asList(text.strip().split("\\s+"));
    }
}
