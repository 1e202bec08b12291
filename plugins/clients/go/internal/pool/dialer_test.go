package pool

import (
	"context"
	"errors"
	"net"
	"testing"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

func found(addresses ...string) func(context.Context, string) ([]string, error) {
	return func(context.Context, string) ([]string, error) { return addresses, nil }
}

func expectFirst(t *testing.T, d *dialer, address string) {
	t.Helper()
	addresses, err := d.resolver.resolve(context.Background(), "locks")
	expect.NoError(t, err)
	expect.Equal(t, addresses[0], address)
}

func TestTheLastGoodAddressesOutlastSlowAndFailingDNS(t *testing.T) {
	d := newDialer()
	d.resolver.lookupHost = found("127.0.0.2")
	expectFirst(t, d, "127.0.0.2")

	failures := make(chan error)
	d.resolver.lookupHost = func(context.Context, string) ([]string, error) { return nil, <-failures }
	expectFirst(t, d, "127.0.0.2")
	slow := d.resolver.startLookup("locks")
	failures <- errors.New("no such host")
	expect.Receive(t, slow.done)
	expect.Equal(t, d.resolver.addresses("locks")[0], "127.0.0.2")

	d.resolver.lookupHost = found("127.0.0.3")
	expect.Receive(t, d.resolver.startLookup("locks").done)
	expectFirst(t, d, "127.0.0.3")
}

func TestAnAddressThatHasFailedIsTriedLast(t *testing.T) {
	d := newDialer()
	d.resolver.lookupHost = found("127.0.0.2", "127.0.0.3")
	expectFirst(t, d, "127.0.0.2")
	d.avoid(&net.TCPAddr{IP: net.ParseIP("127.0.0.2")})
	d.resolver.lookupHost = found("127.0.0.2", "127.0.0.3")
	expectFirst(t, d, "127.0.0.3")
}

func TestSilentAndRefusingAddressesArePassedOver(t *testing.T) {
	alive, _ := net.Pipe()
	d := newDialer()
	d.resolver.lookupHost = found("silent", "refusing", "alive")
	d.connect = func(ctx context.Context, _, address string) (net.Conn, error) {
		switch address {
		case "alive:7070":
			return alive, nil
		case "silent:7070":
			<-ctx.Done()
		}
		return nil, errors.New("no connection")
	}
	conn, err := d.dial(context.Background(), "tcp", "locks:7070")
	expect.NoError(t, err)
	expect.Equal(t, conn, alive)
}
