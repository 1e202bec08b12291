package clock

import (
	"errors"
	"io"
	"os"
	"syscall"
	"time"
	"unsafe"
)

// startWallTimer calls ring when the wall clock reaches a time, even through a suspend or a step.
// It saves a tick, each of which would wake several threads of the runtime. See timerfd_create(2).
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
	// The first is the interval, which a timer that rings once does not have.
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
