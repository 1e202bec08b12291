package leasehold_test

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

// The second request of a delayed try gets the token 2.
const ownGrant = `{"resource":"a","token":2,"granted_at":"2026-01-02T00:00:00.000Z"}`

func history(before string) http.HandlerFunc {
	return answer(200, fmt.Sprintf(`{"items":[%s,{"token":1,%s}]}`, ownGrant, before))
}

// delayTry has the client pause for a second before it gets the lock.
func delayTry(n *node) { n.next(acquirePath, problem(503, "overloaded", time.Second)) }

func TestADelayedTryRunsOnlyIfTheHistoryAllowsIt(t *testing.T) {
	t.Parallel()
	const longAgo = `"granted_at":"2026-01-01T00:00:00.000Z"`
	const justOverAnHourAgo = `"granted_at":"2026-01-01T22:59:59.500Z"`
	// All cases wait for their second together, whatever the limit on parallel tests.
	var cases sync.WaitGroup
	defer cases.Wait()
	for name, c := range map[string]struct {
		history http.HandlerFunc
		ran     bool
		err     error
	}{
		"first run":      {ran: true},
		"long ago":       {history: history(`"resource":"a",` + longAgo), ran: true},
		"in the delay":   {history: history(`"resource":"a",` + justOverAnHourAgo)},
		"not the newest": {history: answer(200, `{"items":[{"resource":"a","token":3,`+longAgo+`}]}`)},
		"no time":        {history: history(`"resource":"a"`), err: leasehold.ErrUnavailable},
		"other resource": {history: history(`"resource":"b",` + longAgo), err: leasehold.ErrUnavailable},
		"refused":        {history: problem(403, "forbidden", 0), err: leasehold.ErrDenied},
	} {
		try := func(t *testing.T) {
			node, client := start(t)
			delayTry(node)
			if c.history != nil {
				node.next(grantsPath, c.history)
			}
			ran, err := client.RunIfFree(ctx, "a", time.Hour, once, nothing)
			expect.Is(t, err, c.err)
			expect.Equal(t, ran, c.ran)
			expect.Equal(t, len(node.seen(releasePath)) == 0, c.ran)
		}
		cases.Go(func() {
			t.Run(name, try)
		})
	}
}

func TestCloseEndsTheReadOfTheHistory(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	client := connect(t, leasehold.Config{Servers: []string{node.URL}, Timeout: time.Hour})
	delayTry(node)
	reading, beginRead := context.WithCancel(ctx)
	node.next(grantsPath, interrupt(beginRead), answer(200, `{"items":[`+ownGrant+`]}`))
	job := inBackground(func() error {
		_, err := client.RunIfFree(ctx, "a", time.Hour, once, nothing)
		return err
	})
	expect.Receive(t, reading.Done())
	expect.NoError(t, client.Close(ctx))
	expect.Is(t, expect.Receive(t, job), leasehold.ErrUnavailable)
	expect.Equal(t, len(node.seen(releasePath)), 1)
}
