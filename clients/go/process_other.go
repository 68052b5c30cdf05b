//go:build !unix

package sendoff

import (
	"errors"
	"runtime"
	"syscall"
)

func ownSession() (*syscall.SysProcAttr, error) {
	return nil, errors.New("there is no sendoff binary for " + runtime.GOOS + ", so run the worker on Linux or macOS")
}
