package clock

import (
	"errors"
	"io"
	"os"
	"syscall"
	"time"
	"unsafe"
)

// startWallTimer calls ring when the wall clock reaches a time, even if a suspend or a step of the
// clock skips that time. Closing the result stops the timer. See timerfd_create(2).
//
// Go's own timers stand still during a suspend. Without this timer the client would have to wake
// regularly to look at the clocks, and each wake-up involves several threads of the runtime.
func startWallTimer(at time.Time, ring func()) (io.Closer, error) {
	const (
		clockRealtime = 0
		absoluteTime  = 1
		flags         = syscall.O_NONBLOCK | syscall.O_CLOEXEC
	)
	fd, _, errno := syscall.RawSyscall(syscall.SYS_TIMERFD_CREATE, clockRealtime, flags, 0)
	if errno != 0 {
		return nil, os.NewSyscallError("timerfd_create", errno)
	}
	timer := os.NewFile(fd, "timerfd")
	// This is a struct itimerspec: the interval, which stays zero for a timer that fires once, and
	// the time of the expiry.
	setting := [2]syscall.Timespec{1: syscall.NsecToTimespec(at.UnixNano())}
	_, _, errno = syscall.RawSyscall6(
		syscall.SYS_TIMERFD_SETTIME, fd, absoluteTime, uintptr(unsafe.Pointer(&setting)), 0, 0, 0)
	if errno != 0 {
		return nil, errors.Join(os.NewSyscallError("timerfd_settime", errno), timer.Close())
	}
	go func() {
		var expirations [8]byte
		if _, err := timer.Read(expirations[:]); err == nil {
			ring()
		}
	}()
	return timer, nil
}
