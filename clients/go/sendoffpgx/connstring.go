package sendoffpgx

import (
	"cmp"
	"crypto/tls"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// connString returns nothing if the pool connects otherwise than its string says.
// The relay could then reach another database, or use weaker TLS.
func connString(config *pgxpool.Config) string {
	parsed, err := pgxpool.ParseConfig(config.ConnString())
	if err != nil || config.BeforeConnect != nil {
		return ""
	}
	a, b := &config.ConnConfig.Config, &parsed.ConnConfig.Config
	if a.User != b.User || a.Password != b.Password || a.Database != b.Database ||
		!sameFunc(a.DialFunc, b.DialFunc) || !sameFunc(a.LookupFunc, b.LookupFunc) ||
		!slices.EqualFunc(servers(a), servers(b), sameServer) {
		return ""
	}
	// An empty string takes everything from the PG* variables.
	return cmp.Or(config.ConnString(), "postgres://")
}

func servers(c *pgconn.Config) []*pgconn.FallbackConfig {
	return append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks...)
}

func sameServer(a, b *pgconn.FallbackConfig) bool {
	return a.Host == b.Host && a.Port == b.Port && sameTLS(a.TLSConfig, b.TLSConfig)
}

func sameTLS(a, b *tls.Config) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.ServerName == b.ServerName && a.InsecureSkipVerify == b.InsecureSkipVerify && a.MinVersion == b.MinVersion &&
		a.RootCAs.Equal(b.RootCAs) && reflect.DeepEqual(a.Certificates, b.Certificates) &&
		sameFunc(a.GetClientCertificate, b.GetClientCertificate) &&
		sameFunc(a.VerifyPeerCertificate, b.VerifyPeerCertificate) && sameFunc(a.VerifyConnection, b.VerifyConnection)
}

func sameFunc(a, b any) bool { return reflect.ValueOf(a).Pointer() == reflect.ValueOf(b).Pointer() }
