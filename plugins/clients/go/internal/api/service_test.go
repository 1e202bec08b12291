package api

import (
	"regexp"
	"testing"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

func TestIDsDifferAndUseAllLettersAndDigitsAndNothingElse(t *testing.T) {
	form := regexp.MustCompile("^[A-Za-z0-9]{22}$")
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
