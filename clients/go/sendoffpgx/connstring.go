package sendoffpgx

import (
	"cmp"
	"context"
	"crypto/tls"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

const hookTime = 10 * time.Second

var parameterNames = map[string]string{"ChannelBinding": "channel_binding", "RequireAuth": "require_auth"}

// poolConnString describes the pool's next connection. It returns nothing if the pool's hook fails.
func poolConnString(ctx context.Context, config *pgxpool.Config) string {
	ctx, cancel := context.WithTimeout(ctx, hookTime)
	defer cancel()
	// The pool also calls its hook on a copy, and from any goroutine.
	next := config.ConnConfig.Copy()
	if config.BeforeConnect != nil && config.BeforeConnect(ctx, next) != nil {
		return ""
	}
	return connString(next)
}

// connString returns nothing if the application changed the server or TLS after parsing its string.
// The relay could then reach another server, or use weaker TLS.
func connString(config *pgx.ConnConfig) string {
	parsed, err := pgconn.ParseConfig(config.ConnString())
	if err != nil || !sameFunc(config.DialFunc, parsed.DialFunc) || !sameFunc(config.LookupFunc, parsed.LookupFunc) ||
		!slices.EqualFunc(servers(&config.Config), servers(parsed), sameServer) {
		return ""
	}
	// An empty string takes everything from the PG* variables.
	text := escapePlus(cmp.Or(config.ConnString(), "postgres://"))
	if config.User != parsed.User || config.Password != parsed.Password {
		text = override(override(text, "user", config.User), "password", config.Password)
	}
	if config.Database != parsed.Database {
		text = override(text, "dbname", config.Database)
	}
	for _, field := range changedFields(&config.Config, parsed, "ChannelBinding", "RequireAuth") {
		text = override(text, parameterNames[field], reflect.ValueOf(config.Config).FieldByName(field).String())
	}
	// Without a host, pgx searches its own list of folders for a socket.
	if strings.HasPrefix(config.Host, "/") && len(config.Fallbacks) == 0 {
		text = override(text, "host", config.Host)
	}
	return text
}

// tlsMode returns the sslmode that checks as much as the configuration does, or nothing if that allows plain text.
func tlsMode(config *pgconn.Config) string {
	if slices.ContainsFunc(servers(config), func(server *pgconn.FallbackConfig) bool { return server.TLSConfig == nil }) {
		return ""
	}

	switch settings := config.TLSConfig; {
	case !settings.InsecureSkipVerify && settings.ServerName == config.Host:
		return "verify-full"
	case !settings.InsecureSkipVerify || settings.VerifyPeerCertificate != nil || settings.VerifyConnection != nil:
		return "verify-ca"
	default:
		return "require"
	}
}

// lostSettings warns of restrictions that were set in code, and that the relay does not get.
func lostSettings(config *pgx.ConnConfig) string {
	parsed, err := pgconn.ParseConfig(config.ConnString())
	if err != nil || config.TLSConfig == nil || parsed.TLSConfig == nil {
		return ""
	}

	names := changedFields(config.TLSConfig, parsed.TLSConfig, "CipherSuites", "CurvePreferences", "MaxVersion")
	if len(names) == 0 {
		return ""
	}
	return "the relay connects without these settings, which are not in the pool's URL: " + strings.Join(names, ", ")
}

// changedFields goes by name, because older versions of pgx lack some fields.
func changedFields[T any](a, b *T, names ...string) []string {
	return slices.DeleteFunc(names, func(name string) bool {
		field := reflect.ValueOf(a).Elem().FieldByName(name)
		return !field.IsValid() || reflect.DeepEqual(field.Interface(), reflect.ValueOf(b).Elem().FieldByName(name).Interface())
	})
}

func withRole(text, role string) string {
	options := "-c role=" + strings.NewReplacer(`\`, `\\`, " ", `\ `).Replace(role)
	if parsed, err := pgconn.ParseConfig(text); err == nil {
		options = parsed.RuntimeParams["options"] + " " + options
	}
	return override(text, "options", options)
}

func isURL(text string) bool {
	return strings.HasPrefix(text, "postgres://") || strings.HasPrefix(text, "postgresql://")
}

func escape(value string) string { return strings.ReplaceAll(url.QueryEscape(value), "+", "%20") }

// escapePlus spells out each + in a URL's query. Only older versions of pgx read it as a space.
func escapePlus(text string) string {
	base, query, _ := strings.Cut(text, "?")
	if !isURL(text) || !strings.Contains(query, "+") {
		return text
	}
	sample, err := pgconn.ParseConfig(strings.TrimSuffix(text, "&") + "&sample=+")
	if err != nil {
		return text
	}
	return base + "?" + strings.ReplaceAll(query, "+", escape(sample.RuntimeParams["sample"]))
}

// override appends a parameter, which replaces any earlier value.
func override(text, name, value string) string {
	if !isURL(text) {
		// The name could pass for the value of a final, empty parameter.
		if words := strings.Fields(text); len(words) > 0 {
			if _, last, ok := strings.Cut(words[len(words)-1], "="); ok && last == "" {
				text += "''"
			}
		}
		return text + " " + name + "='" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "'"
	}
	text, separator := strings.TrimRight(text, "?&"), "?"
	if strings.Contains(text, "?") {
		separator = "&"
	}
	return text + separator + name + "=" + escape(value)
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
