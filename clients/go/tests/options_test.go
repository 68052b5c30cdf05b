package tests

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"sendoff"
	"sendoff/sendoffpgx"
)

func (d *database) newPool(change func(*pgxpool.Config)) *pgxpool.Pool {
	config := must(pgxpool.ParseConfig(d.dsn))
	if change != nil {
		change(config)
	}
	pool := must(pgxpool.NewWithConfig(d.Context(), config))
	d.Cleanup(pool.Close)
	return pool
}

// script returns a program that stands in for the binary. It may write to files beside itself.
func script(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "sendoff")
	// A file that is open for writing cannot be run, and another test's fork could hold ours open.
	run(t, "sh", "-c", `printf '#!/bin/sh\n%s\n' "$1" >"$0" && chmod +x "$0"`, path, text)
	return path
}

func read(path string) string {
	text, _ := os.ReadFile(path)
	return string(text)
}

func freePort() int {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	return listener.Addr().(*net.TCPAddr).Port
}

func TestStartSaysWhatIsWrong(t *testing.T) {
	a := onPgx(t)
	for _, name := range []string{"/no/sendoff", "no-sendoff"} {
		contains(t, a.recorder(sendoff.WorkerConfig{Binary: name}).Start(a.ctx), "put the sendoff binary on the PATH")
	}
	contains(t, a.recorder(sendoff.WorkerConfig{Binary: script(t, "exit 42")}).Start(a.ctx), "exit status 42")
	is(t, a.recorder(sendoff.WorkerConfig{Concurrency: poolSize}).Start(a.ctx), sendoff.ErrInvalid)
	contains(t, a.worker(sendoff.WorkerConfig{}).Start(a.ctx), "subscriber")
	worker := a.worker(sendoff.WorkerConfig{})
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{BatchMax: 101}), func(context.Context, pgx.Tx, *sendoff.Delivery, string) error { return nil })
	contains(t, worker.Start(a.ctx), "100")
	contains(t, a.drain(worker), "100")
}

func TestABinaryOfAnotherProtocolFailsTheStart(t *testing.T) {
	a := onPgx(t)
	// The real binary gets the line `start` with another version.
	other := script(t, `head -n 1 | sed 's/"protocol":6/"protocol":5/' | "$SENDOFF_TEST_BINARY" "$@"`)

	refusal := a.recorder(sendoff.WorkerConfig{Binary: other}).Start(a.ctx)
	contains(t, refusal, "the client speaks protocol 5")
	contains(t, refusal, "speaks 6; install version")
}

func TestAPoolGivesTheStoreUnlessItsServerWasChanged(t *testing.T) {
	for name, change := range map[string]func(*pgxpool.Config){
		"host": func(c *pgxpool.Config) { c.ConnConfig.Host = "localhost" },
		"TLS":  func(c *pgxpool.Config) { c.ConnConfig.TLSConfig = &tls.Config{} },
		"dialer": func(c *pgxpool.Config) {
			c.ConnConfig.DialFunc = func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }
		},
		"hook": func(c *pgxpool.Config) {
			c.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error { c.Host = "localhost"; return nil }
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := onPgx(t)
			a.client = sendoff.NewClient(sendoffpgx.New(a.newPool(change)), a.config())
			contains(t, a.recorder(sendoff.WorkerConfig{}).Start(a.ctx), "store")
		})
	}
	t.Run("keywords, another size and another database", func(t *testing.T) {
		a := onPgx(t)
		c := must(pgx.ParseConfig(a.dsn))
		a.dsn = fmt.Sprintf("host=%s port=%d user=%s password='%s' dbname=none pool_min_conns=1 connect_timeout=20 options=", c.Host, c.Port, c.User, c.Password)
		a.client = sendoff.NewClient(sendoffpgx.New(a.newPool(func(p *pgxpool.Config) { p.MaxConns, p.ConnConfig.Database = 9, c.Database })), a.config())
		a.send("m")
		is(t, a.drain(a.recorder(sendoff.WorkerConfig{})), nil)
		equal(t, a.effects(), []string{"m"})
	})
}

func TestTheRelayGetsItsOptions(t *testing.T) {
	a, folder := onPgx(t), t.TempDir()
	settings, arrived := filepath.Join(folder, "relay.toml"), filepath.Join(folder, "arrived.jsonl")
	is(t, os.WriteFile(settings, fmt.Appendf(nil, "store = %q\n", a.url), 0o600), nil)
	// The dialer hides the pool's URL, so the store can only come from the file.
	pool := a.newPool(func(c *pgxpool.Config) {
		c.ConnConfig.DialFunc = func(_ context.Context, network, address string) (net.Conn, error) { return net.Dial(network, address) }
	})
	a.client = sendoff.NewClient(sendoffpgx.New(pool), sendoff.Config{Schema: "events"})
	contains(t, a.client.Migrate(a.ctx, sendoff.MigrateConfig{}), "option Store")
	is(t, a.client.Migrate(a.ctx, sendoff.MigrateConfig{ConfigFile: settings}), nil)
	listen := fmt.Sprint("127.0.0.1:", freePort())
	worker := a.recorder(sendoff.WorkerConfig{ConfigFile: settings, To: "file:" + arrived, Listen: listen})
	a.start(worker)
	a.send("m")
	a.do(func(tx pgx.Tx) error { return errorOf(a.client.Send(a.ctx, tx, sendoff.Message{Topic: "elsewhere"})) })
	is(t, a.drain(worker), nil)
	equal(t, a.effects(), []string{"m"})
	contains(t, read(arrived), "elsewhere")
	equal(t, a.column("SELECT id FROM events.inbox"), []string{"m"})
	equal(t, must(http.Get("http://"+listen+"/metrics")).StatusCode, 200)
}

func TestASendHintsTheRelay(t *testing.T) {
	a := onPgx(t)
	fake := script(t, `echo '{"type": "news", "id": "x"}'; echo '{"type": "ready"}'
		while read -r line; do echo "$line" >>"$0.input"; case $line in *stop*) exit ;; esac; done`)
	a.start(a.recorder(sendoff.WorkerConfig{Binary: fake}))
	a.send("m")
	equal(t, eventually(func() bool { return strings.Contains(read(fake+".input"), `{"type":"sent"}`) }), true)
}
