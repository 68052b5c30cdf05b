//go:build sqlite

package tests

import (
	_ "github.com/mattn/go-sqlite3"
	_ "modernc.org/sqlite"
)
