package api

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

func TestIDsDifferAndUseAllLettersAndDigitsAndNothingElse(t *testing.T) {
	form := regexp.MustCompile("^[A-Za-z0-9]{23}$")
	ids, characters := map[string]bool{}, map[rune]bool{}
	for range 1000 {
		id := NewID()
		expect.Equal(t, form.MatchString(id) && !ids[id], true)
		ids[id] = true
		for _, character := range id {
			characters[character] = true
		}
	}
	expect.Equal(t, len(characters), 62)
}

func TestAnIDBeginsWithTheTime(t *testing.T) {
	const digits = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	const period = 62 * 62 * 62 * 62
	before := time.Now().UnixMilli()
	id := NewID()
	after := time.Now().UnixMilli()
	var ms int64
	for _, digit := range id[:4] {
		ms = ms*62 + int64(strings.IndexRune(digits, digit))
	}
	expect.Equal(t, (after-ms)%period <= after-before, true)
}
