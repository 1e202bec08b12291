// Package goroutine tells whether two calls run on the same goroutine.
package goroutine

import (
	"bytes"
	"math"
	"reflect"
	"runtime"
	"strconv"
	"sync/atomic"
)

// ID names a goroutine. The runtime never reuses one. Zero stands for an unknown goroutine.
type ID uint64

// unnamed stands for any goroutine that is inside [runUnnamed].
const unnamed ID = math.MaxUint64

var hasCompared atomic.Bool

// Run calls work with the id of its goroutine. [Current] takes a twentieth of the CPU time of a
// lock, and most programs never compare an id. So until one is compared, a frame on the stack
// stands in for it. The calls that have begun by then cannot be told from one another.
func Run(work func(ID) error) error {
	if hasCompared.Load() {
		return work(Current())
	}
	return runUnnamed(work)
}

//go:noinline
func runUnnamed(work func(ID) error) error { return work(unnamed) }

func isInsideUnnamed() bool {
	for depth := 0; ; depth++ {
		pc, _, _, ok := runtime.Caller(depth)
		if !ok || runtime.FuncForPC(pc).Entry() == reflect.ValueOf(runUnnamed).Pointer() {
			return ok
		}
	}
}

// Current reads the id from the head of a stack trace, "goroutine 7 [running]:", which is the only
// place where Go shows it. Should that format change, every goroutine is unknown.
func Current() ID {
	var buffer [len("goroutine 18446744073709551615 ")]byte
	head := buffer[:runtime.Stack(buffer[:], false)]
	digits, _, _ := bytes.Cut(bytes.TrimPrefix(head, []byte("goroutine ")), []byte(" "))
	id, err := strconv.ParseUint(string(digits), 10, 64)
	if err != nil {
		return 0
	}
	return ID(id)
}

// Is reports whether the id names the caller's goroutine, for which [Current] has returned caller.
func (id ID) Is(caller ID) bool {
	hasCompared.Store(true)
	if id == unnamed {
		return isInsideUnnamed()
	}
	return id != 0 && id == caller
}
