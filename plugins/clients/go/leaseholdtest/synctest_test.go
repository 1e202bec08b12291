package leaseholdtest_test

import (
	"testing"
	"testing/synctest"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
	"leasehold.invalid/leasehold.git/plugins/clients/go/leaseholdtest"
)

func TestATestClockEndsWaitsAndMaxHoldButNoTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fake leaseholdtest.Fake
		client := fake.Client()
		began := time.Now()
		hanging, err := client.Acquire(ctx, "a", leasehold.Options{MaxHold: 2 * time.Hour})
		expect.NoError(t, err)

		_, err = client.Acquire(ctx, "a", leasehold.Options{Wait: time.Hour})
		expect.Equal(t, expect.As[*leasehold.Error](t, err).Code, "wait_timeout")
		expect.Equal(t, time.Since(began), time.Hour)
		expect.NoError(t, hanging.Check())

		_, err = client.Acquire(ctx, "a", leasehold.Options{Wait: 24 * time.Hour})
		expect.NoError(t, err)
		// The clock for suspends is the real one, and adds the time that the test takes.
		expect.Equal(t, time.Since(began).Round(time.Minute), 2*time.Hour)
		expect.Is(t, hanging.Check(), leasehold.ErrLost)
	})
}
