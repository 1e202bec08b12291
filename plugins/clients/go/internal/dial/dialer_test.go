package dial

import (
	"context"
	"errors"
	"net"
	"testing"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

type lookup = func(context.Context, string) ([]net.IPAddr, error)

func found(addresses ...string) lookup {
	return func(context.Context, string) (ips []net.IPAddr, _ error) {
		for _, address := range addresses {
			ips = append(ips, net.IPAddr{IP: net.ParseIP(address)})
		}
		return ips, nil
	}
}

// afterLookups returns a dialer that has made these lookups, and makes the last from then on.
func afterLookups(lookups ...lookup) *Dialer {
	d := New()
	for _, next := range lookups {
		d.resolver.lookup = next
		_ = d.resolver.refresh("locks")
	}
	return d
}

func expectFirst(t *testing.T, d *Dialer, address string) {
	t.Helper()
	addresses, err := d.resolver.resolve(context.Background(), "locks")
	expect.NoError(t, err)
	expect.Equal(t, addresses[0], address)
}

func TestTheLastGoodAddressesOutlastSlowAndFailingDNS(t *testing.T) {
	failing := func(context.Context, string) ([]net.IPAddr, error) { return nil, errors.New("no") }
	expectFirst(t, afterLookups(found("127.0.0.2"), failing), "127.0.0.2")
	expectFirst(t, afterLookups(found("127.0.0.2"), failing, found("127.0.0.3")), "127.0.0.3")

	d := afterLookups(found("127.0.0.2"))
	testEnded := make(chan struct{})
	defer close(testEnded)
	d.resolver.lookup = func(ctx context.Context, host string) ([]net.IPAddr, error) {
		<-testEnded
		return failing(ctx, host)
	}
	expectFirst(t, d, "127.0.0.2")
}

func TestAnAddressThatHasFailedIsTriedLast(t *testing.T) {
	d := afterLookups(found("127.0.0.2", "127.0.0.3"))
	expectFirst(t, d, "127.0.0.2")
	d.Avoid(&net.TCPAddr{IP: net.ParseIP("127.0.0.2")})
	expect.NoError(t, d.resolver.refresh("locks"))
	expectFirst(t, d, "127.0.0.3")
}

func TestSilentAndRefusingAddressesArePassedOver(t *testing.T) {
	alive, _ := net.Pipe()
	d := afterLookups(found("127.0.0.2", "127.0.0.3", "127.0.0.4"))
	d.connect = func(ctx context.Context, _, address string) (net.Conn, error) {
		switch address {
		case "127.0.0.4:7070":
			return alive, nil
		case "127.0.0.2:7070":
			<-ctx.Done()
		}
		return nil, errors.New("no connection")
	}
	conn, err := d.DialContext(context.Background(), "tcp", "locks:7070")
	expect.NoError(t, err)
	expect.Equal(t, conn, alive)
}

func TestADialWithOvertimeOutlastsItsTimeout(t *testing.T) {
	timedOut := make(chan struct{})
	dialer := New()
	dialer.connect = func(context.Context, string, string) (net.Conn, error) {
		<-timedOut
		return &net.TCPConn{}, nil
	}
	withOvertime := WithOvertime(context.Background(), func() { close(timedOut) })
	_, err := dialer.DialContext(withOvertime, "tcp", "127.0.0.1:1")
	expect.NoError(t, err)
}
