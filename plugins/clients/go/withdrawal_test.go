package leasehold_test

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"testing"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

var noSuchRoute = problem(404, "not_found", 0)

// abandonAcquire returns the log, once the clean-up has ended.
func abandonAcquire(t *testing.T, n *node) string {
	var log bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&log, nil))
	client := connect(t, leasehold.Config{Servers: []string{n.URL}, Logger: logger})
	caller, cancel := context.WithCancel(ctx)
	n.next(acquirePath, interrupt(cancel))
	expect.Is(t, client.Do(caller, "a", patient, nothing), context.Canceled)
	expect.NoError(t, client.Close(ctx))
	return log.String()
}

func TestACleanUpWithdrawsItsRequestAndAsksForNoLock(t *testing.T) {
	node := startNode(t)
	abandonAcquire(t, node)
	expect.Equal(t, len(node.seen(acquirePath)), 1)
	withdrawn := node.seen(withdrawPath)[0]
	expect.Equal(t, withdrawn.RequestID, node.seen(acquirePath)[0].RequestID)
	expect.Equal(t, withdrawn.ClientID, "me")
	expect.Equal(t, withdrawn.Resource, "a")
}

func TestWithoutTheRouteACleanUpTakesThreeStepsAndLogsNothing(t *testing.T) {
	for name, unknown := range map[string]http.HandlerFunc{
		"not_found":   noSuchRoute,
		"gateway 403": answer(403, ""),
		"gateway 404": answer(404, ""),
		"gateway 405": answer(405, ""),
	} {
		t.Run(name, func(t *testing.T) {
			node := startNode(t)
			node.next(withdrawPath, unknown)
			expect.Equal(t, abandonAcquire(t, node), "")
			expect.Equal(t, len(node.seen(withdrawPath)), 1)
			expect.Equal(t, len(node.seen(releasePath)), 1)
		})
	}
}

func TestAFailedWithdrawalIsRepeatedAndAsksForNoLock(t *testing.T) {
	for name, failure := range map[string]http.HandlerFunc{
		"gateway 502":     answer(502, ""),
		"no id":           answer(200, `{"was":"holding"}`),
		"another id":      answer(200, `{"request_id":"other","was":"holding"}`),
		"mirrored body":   mirror,
		"no route at all": notFound,
	} {
		t.Run(name, func(t *testing.T) {
			node := startNode(t)
			node.next(withdrawPath, failure)
			node.next(cancelPath, failure)
			abandonAcquire(t, node)
			expect.Equal(t, len(node.seen(withdrawPath)), 2)
			expect.Equal(t, len(node.seen(acquirePath)), 1)
		})
	}
}
