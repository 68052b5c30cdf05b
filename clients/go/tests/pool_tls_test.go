package tests

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"strings"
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

// The test's server has no certificate that these pools would accept.
func TestMigrateWithAStoreChecksAsMuchAsThePool(t *testing.T) {
	a := onPgx(t)
	inCode := a.newPool(func(c *pgxpool.Config) {
		c.ConnConfig.TLSConfig, c.ConnConfig.Fallbacks = &tls.Config{ServerName: c.ConnConfig.Host}, nil
	})
	inURL := must(pgxpool.New(a.ctx, strings.Replace(a.url, "sslmode=disable", "sslmode=verify-full", 1)))
	defer inURL.Close()

	config := sendoff.MigrateConfig{Store: a.url}
	is(t, a.client.Migrate(a.ctx, config), nil)
	for _, pool := range []*pgxpool.Pool{inCode, inURL} {
		contains(t, sendoff.NewClient(sendoffpgx.New(pool), a.config()).Migrate(a.ctx, config), "TLS")
	}
}
