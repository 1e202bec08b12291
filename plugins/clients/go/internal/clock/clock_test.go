package clock

import (
	"errors"
	"testing"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

func TestTheClockThatHasCountedMostDecides(t *testing.T) {
	before := Instant{Wall: 100 * time.Second}
	setForward := Instant{Boot: time.Second, Wall: 160 * time.Second}
	setBack := Instant{Boot: time.Second, Wall: 40 * time.Second}
	expect.Equal(t, setForward.Since(before), time.Minute)
	expect.Equal(t, setForward.SteadySince(before), time.Second)
	expect.Equal(t, setBack.Since(before), time.Second)
}

func TestAnAlarmKeepsTheEarliestTimeAndCanBeSetAgain(t *testing.T) {
	rings := make(chan bool, 1)
	alarm := Alarm{Ring: func() { rings <- true }}
	defer alarm.Stop()
	for range 2 {
		alarm.RingWithin(time.Hour)
		alarm.RingWithin(10 * time.Millisecond)
		alarm.RingWithin(time.Hour)
		expect.Receive(t, rings)
		alarm.Stop()
	}
}

func TestAWallTimerRingsAtItsTime(t *testing.T) {
	rings := make(chan time.Time, 1)
	at := time.Now().Add(20 * time.Millisecond).Round(0)
	timer, err := startWallTimer(at, func() { rings <- time.Now() })
	if errors.Is(err, errors.ErrUnsupported) {
		t.Skip(err)
	}
	expect.NoError(t, err)
	expect.Equal(t, expect.Receive(t, rings).Before(at), false)
	expect.NoError(t, timer.Close())
}
