// Package expect has the assertions that the tests of this module share.
package expect

import (
	"errors"
	"strings"
	"testing"
	"time"
)

// Timeout is how long a test waits for what must happen. It leaves room for a slow machine.
const Timeout = time.Minute

// Equal fails the test unless both are equal.
func Equal[T comparable](t testing.TB, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

// Is fails the test unless the error matches the target.
func Is(t testing.TB, err, target error) {
	t.Helper()
	if !errors.Is(err, target) {
		t.Fatalf("got the error %v, want %v", err, target)
	}
}

// NoError fails the test if there is an error.
func NoError(t testing.TB, err error) {
	t.Helper()
	Is(t, err, nil)
}

// As returns the error of that type in the chain.
func As[T error](t testing.TB, err error) T {
	t.Helper()
	target, ok := errors.AsType[T](err)
	if !ok {
		t.Fatalf("got the error %v, want a %T", err, target)
	}
	return target
}

// Contains fails the test unless the text has the part.
func Contains(t testing.TB, text, part string) {
	t.Helper()
	if !strings.Contains(text, part) {
		t.Fatalf("%q lacks %q", text, part)
	}
}

// Receive returns the channel's next value.
func Receive[T any](t testing.TB, channel <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-channel:
	case <-time.After(Timeout):
		t.Fatal("nothing was received")
	}
	return value
}

// Eventually polls a condition that has no event.
func Eventually(t testing.TB, condition func() bool) {
	t.Helper()
	for began := time.Now(); !condition(); time.Sleep(time.Millisecond) {
		if time.Since(began) > Timeout {
			t.Fatal("the condition never held")
		}
	}
}
