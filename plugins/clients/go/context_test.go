package leasehold

import (
	"context"
	"testing"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

func TestValueTakesNoLock(t *testing.T) {
	type key struct{}
	var guard Guard
	ctx := guard.Context(context.WithValue(context.Background(), key{}, []int{7}))
	guard.mu.Lock()
	defer guard.mu.Unlock()
	values := make(chan any, 1)
	go func() { values <- ctx.Value(key{}) }()
	expect.Equal(t, expect.Receive(t, values).([]int)[0], 7)
}
