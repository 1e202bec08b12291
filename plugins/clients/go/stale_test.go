package leasehold_test

import (
	"errors"
	"fmt"
	"io"
	"testing"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
)

type sqlError string

func (sqlError) Error() string      { return "refused" }
func (e sqlError) SQLState() string { return string(e) }

type cyclicError struct{}

func (cyclicError) Error() string   { return "cycle" }
func (e cyclicError) Unwrap() error { return e }

func TestIsStaleToken(t *testing.T) {
	const reply = `STALETOKEN {"code":"stale_token","resource":"a","token":1,"highest_token":2}`
	for err, want := range map[error]bool{
		errors.Join(io.EOF, sqlError("LH001")):   true,
		fmt.Errorf("set: %w", errors.New(reply)): true,
		sqlError("LH002"):                        false,
		errors.New("LH001 " + reply):             false,
		cyclicError{}:                            false,
		nil:                                      false,
	} {
		if leasehold.IsStaleToken(err) != want {
			t.Errorf("want %v for %v", want, err)
		}
	}
}
