package main

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

// isGenuine verifies a Standard Webhooks signature that is at most five minutes old.
func isGenuine(key []byte, header http.Header, body []byte) bool {
	timestamp := header.Get("webhook-timestamp")
	seconds, err := strconv.ParseInt(timestamp, 10, 64)
	if err != nil || time.Since(time.Unix(seconds, 0)).Abs() > 5*time.Minute {
		return false
	}
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(header.Get("webhook-id") + "." + timestamp + "."))
	mac.Write(body)
	expected := "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
	for _, signature := range strings.Fields(header.Get("webhook-signature")) {
		if hmac.Equal([]byte(signature), []byte(expected)) {
			return true
		}
	}
	return false
}

func receive(db *pgxpool.Pool, key []byte, request *http.Request) int {
	const bodyBytesMax = 1 << 20
	body, err := io.ReadAll(io.LimitReader(request.Body, bodyBytesMax+1))
	switch {
	case err != nil:
		return http.StatusRequestTimeout
	case len(body) > bodyBytesMax:
		return http.StatusRequestEntityTooLarge
	case !isGenuine(key, request.Header, body):
		return http.StatusUnauthorized
	}
	id := request.Header.Get("webhook-id")
	err = handle(request.Context(), db, id, request.Header.Get("sendoff-topic"), body)
	if err == nil {
		return http.StatusNoContent
	}
	log.Printf("%s: %v", id, err)
	if isPermanent(err) {
		return http.StatusUnprocessableEntity
	}
	return http.StatusInternalServerError
}

func serve(db *pgxpool.Pool, port string) error {
	key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(os.Getenv("WEBHOOK_SECRET"), "whsec_"))
	if err != nil || len(key) == 0 {
		log.Fatal("set WEBHOOK_SECRET to the relay's secret")
	}
	http.HandleFunc("/", func(response http.ResponseWriter, request *http.Request) {
		response.WriteHeader(receive(db, key, request))
	})
	server := http.Server{Addr: "127.0.0.1:" + port, ReadTimeout: time.Minute}
	return server.ListenAndServe()
}

func main() {
	db, err := pgxpool.New(context.Background(), os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	switch arguments := os.Args[1:]; {
	case len(arguments) >= 2 && arguments[0] == "send":
		err = send(context.Background(), db, arguments[1], arguments[2:])
	case len(arguments) == 2 && arguments[0] == "serve":
		err = serve(db, arguments[1])
	default:
		log.Fatal("usage: batches send BATCH DOCUMENT... | serve PORT")
	}
	if err != nil {
		log.Fatal(err)
	}
}
