//go:build unix

package pool

import (
	"errors"
	"net"
	"syscall"
)

// isSocketQuiet reads without blocking. A socket that had something to read is of no further use.
func isSocketQuiet(socket net.Conn) bool {
	system, ok := socket.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := system.SyscallConn()
	if err != nil {
		return false
	}
	var readErr error
	err = raw.Control(func(fd uintptr) {
		var one [1]byte
		_, readErr = syscall.Read(int(fd), one[:])
	})
	return err == nil && errors.Is(readErr, syscall.EAGAIN)
}
