package transport_test

import (
	"errors"
	"testing"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

// keep answers a batch of the keeper, and returns what the keeper gets.
func (r *rig) keep(status int, body string) (results []api.Result, err error) {
	operations := []api.Operation{
		{Verb: api.Renew, Resource: "a"},
		{Verb: api.Renew, Resource: "b"},
	}
	attempt := inBackground(func() (err error) {
		limits := api.Limits{Timeout: time.Hour, HangUpAfter: time.Hour}
		results, err = r.transport.Keep(ctx, operations, limits)
		return err
	})
	r.next("[renew a, renew b]").answer(status, body)
	err = expect.Receive(r, attempt)
	return results, err
}

func TestEachOperationOfTheKeeperGetsItsOwnResult(t *testing.T) {
	results, err := start(t).keep(200, list(`{"renewed":{"valid_for_ms":9}}`, refused(410, "x")))
	expect.NoError(t, err)
	expect.Equal(t, results[0].ValidFor, 9)
	expect.Equal(t, results[1].Problem.Code, "x")
}

func TestTheKeeperLearnsWhetherItsBatchWasRefusedOrHasFailed(t *testing.T) {
	r := start(t)
	for _, answer := range []struct {
		status    int
		body      string
		isRefused bool
	}{
		{403, "", true},
		{413, "", true},
		{404, problem("not_found"), true},
		{200, "{}", true},
		{503, "", false},
		{401, problem("unauthenticated"), false},
		{200, list("{}", released), false},
		{200, list(`{"problem":{"code":"grant_ended"}}`, released), false},
	} {
		_, err := r.keep(answer.status, answer.body)
		expect.Equal(t, err != nil, true)
		expect.Equal(t, errors.Is(err, api.ErrRouteRefused), answer.isRefused)
	}
}
