package leasehold_test

import (
	"context"
	"io"
	"net/http"
	"testing"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
	"leasehold.invalid/leasehold.git/plugins/clients/go/leaseholdtest"
)

func releaseByToken(t *testing.T, c *leasehold.Client, resource string, token int64) bool {
	t.Helper()
	isReleased, err := c.Release(ctx, resource, token)
	expect.NoError(t, err)
	return isReleased
}

func TestAReleaseByTokenNamesNoClientAndIsRetried(t *testing.T) {
	node, client := start(t)
	body := make(chan []byte, 1)
	node.next(releasePath, problem(503, "no_leader", 0), func(w http.ResponseWriter, r *http.Request) {
		data, _ := io.ReadAll(r.Body)
		body <- data
		answer(200, `{"released":true}`)(w, r)
	})
	expect.Equal(t, releaseByToken(t, client, "a", 1<<40), true)
	expect.Equal(t, string(<-body), `{"resource":"a","token":1099511627776}`)
	node.next(releasePath, answer(200, `{"released":false}`))
	expect.Equal(t, releaseByToken(t, client, "a", 1<<40), false)
}

func TestARefusedReleaseByTokenKeepsItsCode(t *testing.T) {
	node, client := start(t)
	for _, refusal := range []struct {
		status int
		code   string
		kind   error
	}{
		{410, "grant_ended", leasehold.ErrLost},
		{409, "not_holder", leasehold.ErrLost},
		{404, "not_found", leasehold.ErrLost},
		{403, "forbidden", leasehold.ErrDenied},
		{429, "shed", leasehold.ErrUnavailable},
	} {
		node.next(releasePath, problem(refusal.status, refusal.code, 0))
		_, err := client.Release(ctx, "a", 1)
		expect.Is(t, err, refusal.kind)
		expect.Equal(t, expect.As[*leasehold.Error](t, err).Code, refusal.code)
	}
	_, err := client.Release(ctx, "a", 0)
	expect.Is(t, err, leasehold.ErrInvalid)
}

func TestOnlyTheGuardOfThatTokenIsLostBeforeTheRequest(t *testing.T) {
	node, client := start(t)
	shared := once
	shared.Shared = true
	first := acquire(t, client, "a", shared)
	second := acquire(t, client, "a", shared)
	states := make(chan [2]leasehold.State, 1)
	node.next(releasePath, func(w http.ResponseWriter, r *http.Request) {
		states <- [2]leasehold.State{first.State(), second.State()}
		answer(200, `{"released":true}`)(w, r)
	})
	releaseByToken(t, client, "a", first.Token())
	expect.Equal(t, <-states, [2]leasehold.State{leasehold.Lost, leasehold.Held})
}

func TestATaskCanReleaseItsOwnTokenWithItsOwnContext(t *testing.T) {
	node, client := start(t)
	err := client.Do(ctx, "a", once, func(ctx context.Context, guard *leasehold.Guard) error {
		_, err := client.Release(ctx, "a", guard.Token())
		expect.NoError(t, err)
		return nil
	})
	expect.Is(t, err, leasehold.ErrLost)
	expect.Equal(t, len(node.seen(releasePath)), 1)
	expect.NoError(t, client.Close(ctx))
}

func TestTheFakeAnswersAReleaseByTokenAsTheServiceDoes(t *testing.T) {
	var fake leaseholdtest.Fake
	holder := fake.Client()
	other := fake.Client()
	guard := acquire(t, holder, "a", once)
	forced := acquire(t, holder, "b", once)
	fake.Lose("b")
	for token, resource := range map[int64]string{guard.Token(): "b", forced.Token(): "b", 99: "a"} {
		_, err := other.Release(ctx, resource, token)
		expect.Is(t, err, leasehold.ErrLost)
	}
	expect.NoError(t, guard.Check())
	expect.Equal(t, releaseByToken(t, other, "a", guard.Token()), true)
	expect.Is(t, guard.Check(), leasehold.ErrLost)
	expect.Equal(t, len(fake.Held()), 0)
	expect.Equal(t, releaseByToken(t, other, "a", guard.Token()), false)
	expect.NoError(t, other.Close(ctx))
	_, err := other.Release(ctx, "a", guard.Token())
	expect.Is(t, err, leasehold.ErrUnavailable)
}
