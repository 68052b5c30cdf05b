package tests

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"sendoff"
	"sendoff/sendoffpgx"
)

func TestTheBinaryIsToldHowMuchAPoolChecksInCode(t *testing.T) {
	binary := filepath.Join(t.TempDir(), "relay")
	is(t, os.WriteFile(binary, []byte("#!/bin/sh\nprintf %s \"$SENDOFF_POOL_TLS\" >\"$0.tls\"\n"), 0o755), nil)

	a := onPgx(t)
	a.client = sendoff.NewClient(sendoffpgx.New(a.newPool(func(c *pgxpool.Config) {
		c.ConnConfig.TLSConfig, c.ConnConfig.Fallbacks = &tls.Config{ServerName: c.ConnConfig.Host}, nil
	})), a.config())

	contains(t, a.recorder(sendoff.WorkerConfig{Binary: binary, Store: a.url}).Start(a.ctx), "relay")
	contains(t, string(must(os.ReadFile(binary+".tls"))), "verify-full")
}
