package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.TextNode;
import java.io.File;
import java.io.IOException;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Random;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.function.ThrowingConsumer;

/** The rules that all clients share. Messages and times need a database, so they are in {@link Suite}. */
class VectorsTest {
    static final ObjectMapper JSON = new ObjectMapper();

    static JsonNode vectors(String group) throws IOException {
        return expand(JSON.readTree(new File("../vectors.json")).get(group));
    }

    private static JsonNode expand(JsonNode node) {
        if (node.has("repeat")) return new TextNode(node.get("repeat").asText().repeat(node.get("times").asInt()));
        if (node.isArray()) node.forEach(VectorsTest::expand);
        node.properties().forEach(field -> field.setValue(expand(field.getValue())));
        return node;
    }

    static SendoffException refused(String code, Executable call) {
        var error = assertThrows(SendoffException.class, call);
        assertEquals(code, error.code(), error.getMessage());
        return error;
    }

    static Stream<DynamicTest> each(String group, ThrowingConsumer<JsonNode> test) throws IOException {
        return DynamicTest.stream(vectors(group).iterator(), vector -> vector.elements().next().asText(), vector -> {
            if (vector.path("valid").asBoolean(!vector.has("error"))) test.accept(vector);
            else refused(vector.path("error").asText("signature"), () -> test.accept(vector));
        });
    }

    static Message message(JsonNode given, byte[] body) {
        var headers = new HashMap<String, String>();
        given.path("headers").properties().forEach(header -> headers.put(header.getKey(), header.getValue().asText()));
        return new Message(given.get("id").asText(), given.get("source").asText(), given.get("topic").asText(),
            given.path("key").textValue(), headers, body, null);
    }

    private static Message delivered(JsonNode vector) {
        var headers = new HashMap<String, String>();
        vector.get("headers").properties().forEach(header -> headers.put(header.getKey(), header.getValue().asText()));
        return new Message("1", "shop", "orders", null, headers, vector.path("body").asText().getBytes(UTF_8), null);
    }

    private static String hex(byte[] value) {
        return value == null ? null : HexFormat.of().formatHex(value);
    }

    @TestFactory
    Stream<DynamicTest> records() throws IOException {
        return each("records", vector -> {
            assertFalse(delivered(vector).checked().headers().containsKey("sendoff-record"));

            BrokerRecord record = delivered(vector).record();
            assertEquals(vector.get("record").isNull(), record == null);
            if (record == null) return;

            var read = JSON.createObjectNode().put("broker", record.broker()).put("topic", record.topic())
                .put("partition", record.partition()).put("offset", record.offset()).put("id", record.id())
                .put("time_ms", record.time() == null ? null : Long.valueOf(record.time().toEpochMilli()))
                .put("key_hex", hex(record.key()));
            var headers = read.putArray("headers");
            var last = new HashMap<String, String>();
            for (var header : record.headers()) {
                headers.addArray().add(header.name()).add(hex(header.value()));
                last.put(header.name(), hex(header.value()));
            }
            assertEquals(vector.get("record").toString(), read.toString());
            last.forEach((name, value) -> assertEquals(value, hex(record.header(name))));
        });
    }

    @TestFactory
    Stream<DynamicTest> tombstones() throws IOException {
        return each("tombstones", vector -> assertEquals(vector.get("is_tombstone").asBoolean(), delivered(vector).isTombstone()));
    }

    @TestFactory
    Stream<DynamicTest> outcomes() throws IOException {
        return each("outcomes", vector -> {
            JsonNode given = vector.get("outcome");
            String result = given.has("result") ? given.get("result").toPrettyString() : null;
            var fields = new Outcome(given.get("ok").asBoolean(), given.path("error").textValue(), result).fields();
            String error = (String) fields.getOrDefault("error", "");
            assertEquals(vector.at("/stored/bytes").asInt(), error.getBytes(UTF_8).length);
            assertTrue(error.endsWith(vector.at("/stored/ends").asText()));
            assertEquals(vector.at("/stored/result").asBoolean(), fields.containsKey("result"));
        });
    }

    @TestFactory
    Stream<DynamicTest> secrets() throws IOException {
        return each("secrets", vector -> new Webhooks(vector.get("text").asText()));
    }

    @TestFactory
    Stream<DynamicTest> signatures() throws IOException {
        return each("signatures", vector -> {
            var headers = new HashMap<>(Map.of("sendoff-source", List.of("shop"), "sendoff-topic", List.of("t")));
            headers.put("sendoff-id", List.of(vector.get("id").asText().replace("shop/", "")));
            for (String name : List.of("id", "timestamp", "signature")) headers.put("webhook-" + name, List.of(vector.get(name).asText()));
            byte[] body = HexFormat.of().parseHex(vector.get("body_hex").asText());
            new Webhooks(vector.get("secrets").asText()).verify(headers, body, vector.get("now").asLong());
        });
    }

    @TestFactory
    Stream<DynamicTest> deliveries() throws IOException {
        return each("deliveries", vector -> {
            var headers = new HashMap<String, List<String>>();
            vector.get("headers").properties()
                .forEach(header -> headers.put(header.getKey().toUpperCase(Locale.ROOT), List.of(header.getValue().asText())));
            byte[] body = HexFormat.of().parseHex(vector.get("body_hex").asText());
            var message = new Webhooks(vectors("secret").asText()).verify(headers, body, vectors("now").asLong());
            assertEquals(message(vector.get("message"), body), message);
        });
    }

    @Test
    void theJsonParserAgreesWithJackson() throws IOException {
        var strict = JSON.reader(DeserializationFeature.FAIL_ON_TRAILING_TOKENS);
        var random = new Random(1);
        String valid = "{\"a\\n\\u00e9\": [-1.5e+3, 0, true, null, {}],\t\"b\":\"\"}";
        for (int round = 0; round < 5000; round++) {
            var text = new StringBuilder(valid);
            int at = random.nextInt(valid.length()), from = random.nextInt(valid.length() - 1);
            text.replace(at, at + random.nextInt(3), valid.substring(from, from + random.nextInt(3)));
            JsonNode expected;
            try {
                expected = strict.readTree(text.toString());
            } catch (IOException malformed) {
                refused("invalid", () -> Json.parse(text.toString()));
                continue;
            }
            assertEquals(expected, strict.readTree(Json.parse(text.toString()).text()));
            assertEquals(expected, strict.readTree(Json.write(Json.read(text.toString()))));
        }
    }

    @Test
    void aTopicPatternHasNoFalseWildcards() {
        new Plan().answeredBy("orders", "orders.*.placed", "orders.>", "c++.builds");

        for (String pattern : List.of("orders*", "orders>", "orders.#", "orders.+", "orders%")) {
            assertTrue(refused("invalid", () -> new Plan().answeredBy(pattern)).getMessage().contains("is not a wildcard"), pattern);
        }
    }

    @Test
    void badInputIsRefusedWithoutBeingQuoted() {
        for (String json : List.of("", "1,\"ok\":false", "[1,]", "[,1]", "[1 2]", "{1:2}", "{\"a\"}", "[}", "[", "01", "hush")) {
            assertFalse(refused("invalid", () -> new Plan().state(json)).getMessage().contains("hush"));
        }
        assertFalse(refused("invalid", () -> new Webhooks("whsec_hush")).getMessage().contains("hush"));
        refused("invalid", () -> Message.to("t").key(new Object()));
        refused("invalid", () -> Message.to("t").json("\ud800"));
    }
}
