package clock

import (
	"syscall"
	"time"
	"unsafe"
)

// boot reads CLOCK_BOOTTIME, the time since the machine started. Unlike Go's monotonic clock, it
// keeps running during a suspend, so a suspend counts against the validity of a lock.
func boot() time.Duration {
	const clockBoottime = 7
	var now syscall.Timespec
	// The call fails only before Linux 2.6.39. The result is then zero, and the other clocks decide.
	_, _, _ = syscall.RawSyscall(
		syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&now)), 0)
	return time.Duration(now.Nano())
}
