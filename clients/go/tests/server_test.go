package tests

import (
	"cmp"
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// newServer starts a private server, whose database has only the table effects.
func newServer(t *testing.T, driver string) (d *database, restart func()) {
	d, folder := &database{T: t, driver: driver}, must(os.MkdirTemp("", "sendoff-go-"))
	t.Cleanup(func() { os.RemoveAll(folder) })
	if driver == "mysql" {
		restart = d.startMySQL(folder, freePort())
	} else {
		restart = d.startPostgres(folder, freePort())
	}
	d.observer.SetMaxIdleConns(0)
	must(d.observer.Exec("CREATE TABLE effects (name text)"))
	return d, restart
}

func (d *database) startPostgres(folder string, port int) (restart func()) {
	programs := os.Getenv("SENDOFF_TEST_POSTGRES_BIN")
	if programs == "" {
		programs = slices.Max(must(filepath.Glob("/usr/lib/postgresql/*/bin")))
	}
	var asOwner []string
	if os.Getuid() == 0 { // PostgreSQL refuses to run as root.
		asOwner = []string{"runuser", "-u", "postgres", "--"}
		run(d.T, "chown", "postgres", folder)
	}
	control := func(arguments ...string) {
		run(d.T, slices.Concat(asOwner, []string{programs + "/pg_ctl", "-D", folder + "/data", "-l", folder + "/log"}, arguments)...)
	}
	control("initdb", "-o", "-U postgres -A trust -E UTF8 --no-locale --no-sync")
	must(0, os.WriteFile(folder+"/data/pg_hba.conf", []byte("host all postgres all trust\nhost all all all scram-sha-256\n"), 0o600))
	control("start", "-o", fmt.Sprintf("-F -h 127.0.0.1 -p %d -k %s", port, folder))
	d.Cleanup(func() { control("stop", "-m", "immediate") })
	d.kind, d.url = "postgres", fmt.Sprintf("postgres://postgres@127.0.0.1:%d/postgres?sslmode=disable", port)
	d.dsn, d.observer = d.url, must(sql.Open("pgx", d.url))
	return func() { control("restart", "-m", "fast") }
}

func (d *database) startMySQL(folder string, port int) (restart func()) {
	program := cmp.Or(os.Getenv("SENDOFF_TEST_MYSQL_SERVER"), "/usr/sbin/mariadbd")
	options := []string{"--no-defaults", "--user=" + must(user.Current()).Username, "--datadir=" + folder + "/data", "--tmpdir=" + folder}
	if strings.Contains(string(must(exec.Command(program, "--version").Output())), "MariaDB") {
		run(d.T, slices.Concat([]string{"mariadb-install-db"}, options, []string{"--auth-root-authentication-method=normal"})...)
	} else {
		run(d.T, slices.Concat([]string{program}, options, []string{"--initialize-insecure"})...)
	}
	options = append(options, "--bind-address=127.0.0.1", fmt.Sprint("--port=", port), "--socket="+folder+"/socket", "--loose-mysqlx=OFF")
	dsn := fmt.Sprintf("root@tcp(127.0.0.1:%d)/", port)
	admin := must(sql.Open("mysql", dsn))
	var server *exec.Cmd
	start := func() {
		server = exec.Command(program, options...)
		if name := folder + "/data/server"; read(name+".crt") != "" {
			server.Args = append(server.Args, "--ssl-cert="+name+".crt", "--ssl-key="+name+".key")
		}
		is(d.T, server.Start(), nil)
		equal(d.T, eventually(func() bool { return admin.Ping() == nil }), true)
	}
	stop := func() { _ = server.Process.Signal(syscall.SIGTERM); _ = server.Wait() }
	d.Cleanup(stop)
	start()
	must(admin.Exec("CREATE DATABASE shop"))
	d.kind, d.url, d.dsn = "mysql", fmt.Sprintf("mysql://root@127.0.0.1:%d/shop", port), dsn+"shop"
	d.observer = must(sql.Open("mysql", d.dsn))
	return func() { stop(); start() }
}
