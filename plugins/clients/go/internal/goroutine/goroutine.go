// Package goroutine tells whether two calls run on the same goroutine. The client uses that to see
// whether a lock is requested from within the task of another lock, for deadlock detection.
package goroutine

import (
	"bytes"
	"runtime"
	"strconv"
)

// ID names a goroutine. The runtime never reuses one. Zero stands for an unknown goroutine.
type ID uint64

// Current reads the id from the head of a stack trace, "goroutine 7 [running]:", which is the only
// place where Go shows it. Should that format change, every goroutine is unknown.
func Current() ID {
	var buffer [len("goroutine 18446744073709551615 ")]byte
	head := buffer[:runtime.Stack(buffer[:], false)]
	digits, _, _ := bytes.Cut(bytes.TrimPrefix(head, []byte("goroutine ")), []byte(" "))
	id, _ := strconv.ParseUint(string(digits), 10, 64) // It is zero if they are no number.
	return ID(id)
}

// Is reports whether both are certain to be the same goroutine.
func (id ID) Is(other ID) bool { return id != 0 && id == other }
