package clock

import (
	"syscall"
	"time"
	"unsafe"
)

func boot() time.Duration {
	const clockBoottime = 7
	var now syscall.Timespec
	// It fails only before Linux 2.6.39, and then leaves zero.
	_, _, _ = syscall.RawSyscall(
		syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&now)), 0)
	return time.Duration(now.Nano())
}
