//go:build unix

package sendoff

import "syscall"

// ownSession keeps a terminal's signals from the relay, which needs time to release its deliveries.
func ownSession() (*syscall.SysProcAttr, error) { return &syscall.SysProcAttr{Setsid: true}, nil }
