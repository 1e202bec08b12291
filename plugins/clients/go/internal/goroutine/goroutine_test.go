package goroutine

import (
	"testing"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

// isCallerBelow asks from further down the stack than a printed trace shows.
func isCallerBelow(id ID, depth int) bool {
	if depth == 0 {
		return id.Is(Current())
	}
	return isCallerBelow(id, depth-1)
}

func TestNoIDIsReadUntilOneIsCompared(t *testing.T) {
	hasCompared.Store(false)
	for _, want := range []ID{unnamed, Current()} {
		expect.NoError(t, Run(func(id ID) error {
			expect.Equal(t, id, want)
			expect.Equal(t, isCallerBelow(id, 200), true)
			return nil
		}))
	}
}

func TestAnotherGoroutineIsAStrangerEvenInsideACallOfItsOwn(t *testing.T) {
	for _, isNamed := range []bool{false, true} {
		hasCompared.Store(isNamed)
		isSame := make(chan bool)
		stranger := func(id ID) {
			isSame <- id.Is(Current())
			_ = Run(func(ID) error {
				isSame <- id.Is(Current())
				return nil
			})
		}
		expect.NoError(t, Run(func(id ID) error {
			go stranger(id)
			expect.Equal(t, expect.Receive(t, isSame), false)
			expect.Equal(t, expect.Receive(t, isSame), false)
			return nil
		}))
	}
}
