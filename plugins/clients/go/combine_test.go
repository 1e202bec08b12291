package leasehold

import (
	"net/http"
	"reflect"
	"testing"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

func TestCallsAreCombinedUnlessTheOptionOrATracerForbidsIt(t *testing.T) {
	combines := func(config Config) bool {
		service, err := config.transport()
		expect.NoError(t, err)
		return !reflect.ValueOf(service).Elem().FieldByName("combiner").IsNil()
	}
	wrap := func(base http.RoundTripper) http.RoundTripper { return base }
	expect.Equal(t, combines(Config{}), true)
	expect.Equal(t, combines(Config{Combine: CombineNever}), false)
	expect.Equal(t, combines(Config{WrapTransport: wrap}), false)
	expect.Equal(t, combines(Config{WrapTransport: wrap, Combine: CombineAlways}), true)
}
