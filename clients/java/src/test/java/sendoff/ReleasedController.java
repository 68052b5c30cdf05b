package sendoff;

import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.util.MultiValueMap;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;

/** Written against release 0.1.3. If it fails, fix the client: it stands for what users already have. */
@RestController
record ReleasedController(Sendoff sendoff, Webhooks webhooks) {
    @PostMapping("/released")
    public ResponseEntity<Void> receive(@RequestHeader MultiValueMap<String, String> headers, InputStream body) throws IOException {
        int status = webhooks.receive(headers, body, message -> sendoff.handle("released", message, this::bill));
        return ResponseEntity.status(status).build();
    }

    @ExceptionHandler(IllegalStateException.class)
    public String apologize() {
        return "sorry";
    }

    private void bill(Message message) throws IOException {
        switch (message.topic()) {
            case "reset" -> throw new IOException("Connection reset by peer");
            case "eof" -> throw new UncheckedIOException(new EOFException());
            case "caught" -> throw new IllegalStateException();
            case "busy" -> throw new ResponseStatusException(HttpStatus.TOO_MANY_REQUESTS);
            case "unwanted" -> throw SendoffException.reject("unknown topic");
            default -> sendoff.send(Message.to("billed"));
        }
    }
}
