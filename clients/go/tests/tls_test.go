package tests

import (
	"crypto/tls"
	"database/sql"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"sendoff"
	"sendoff/sendoffpgx"
	"sendoff/sendoffsql"
)

// certificate writes a self-signed one for 127.0.0.1, and its key.
func certificate(t *testing.T, folder string) string {
	run(t, "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=127.0.0.1",
		"-addext", "subjectAltName=IP:127.0.0.1", "-keyout", folder+"/server.key", "-out", folder+"/server.crt")
	run(t, "chown", "--reference", folder, folder+"/server.key")
	return folder + "/server.crt"
}

func agree(t *testing.T, dsn string, driver, binary error) {
	if (driver == nil) != (binary == nil) {
		t.Errorf("%s: the driver gives %v, and the binary %v", dsn, driver, binary)
	}
}

func TestTheBinaryConnectsExactlyWherePgxDoes(t *testing.T) {
	onlyInFull(t)
	t.Parallel()
	d, restart := newServer(t, "pgx")
	port := must(url.Parse(d.url)).Port()
	roots := strings.NewReplacer("OWN", certificate(t, d.column("SHOW data_directory")[0]), "OTHER", certificate(t, t.TempDir()))
	compare := func(form, separator string) {
		for _, settings := range []string{
			"sslmode=disable", "sslmode=prefer", "sslmode=require", "sslmode=verify-ca", "sslmode=verify-full",
			"sslmode=require sslrootcert=OTHER", "sslmode=verify-ca sslrootcert=OWN", "sslmode=verify-ca sslrootcert=OTHER",
			"sslmode=verify-full sslrootcert=OWN", "plan_cache_mode=auto sslmode=require", "sslmode=require plan_cache_mode=auto",
		} {
			d.dsn = fmt.Sprintf(form, port) + roots.Replace(strings.ReplaceAll(settings, " ", separator))
			pool := d.newPool(nil)
			client := sendoff.NewClient(sendoffpgx.New(pool), d.config())
			agree(t, d.dsn, pool.Ping(t.Context()), client.Migrate(t.Context(), sendoff.MigrateConfig{}))
			pool.Close()
		}
	}

	compare("postgres://postgres@127.0.0.1:%s/postgres?", "&")
	d.column("ALTER SYSTEM SET ssl = on")
	restart()
	compare("postgres://postgres@localhost:%s/postgres?", "&") // The certificate lacks this name.
	compare("postgresql://postgres@127.0.0.1:%[1]s,127.0.0.1:%[1]s/postgres?default_query_exec_mode=exec&", "&")
	compare("host=127.0.0.1 port=%s user=postgres ", " ")

	a := &app[pgx.Tx]{database: d, ctx: t.Context()}
	a.client = sendoff.NewClient(sendoffpgx.New(d.newPool(func(c *pgxpool.Config) {
		c.ConnConfig.TLSConfig.CurvePreferences = []tls.CurveID{tls.CurveP256}
	})), d.config())
	is(t, a.drain(a.recorder(sendoff.WorkerConfig{})), nil)
	contains(t, d.logged(), "URL: CurvePreferences")
}

func TestTheBinaryConnectsExactlyWhereMySQLsDriverDoes(t *testing.T) {
	onlyInFull(t)
	t.Parallel()
	d, restart := newServer(t, "mysql")
	compare := func() {
		for _, settings := range []string{"", "?tls=false", "?tls=preferred", "?tls=skip-verify", "?tls=true", "?parseTime=true&tls=1"} {
			db := must(sql.Open("mysql", d.dsn+settings))
			client := sendoff.NewClient(sendoffsql.MySQL(db), d.config())
			agree(t, settings, db.Ping(), client.Migrate(t.Context(), sendoff.MigrateConfig{Store: d.dsn + settings}))
			db.Close()
		}
	}

	compare()
	certificate(t, d.column("SELECT @@datadir")[0])
	restart()
	cli("migrate", "--store", d.url+"?ssl-mode=required")
	compare()
}
