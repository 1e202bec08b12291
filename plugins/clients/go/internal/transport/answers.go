// Decodes the bodies of answers, and checks that each is Leasehold's answer to this very request.
//
// A gateway or a proxy may answer with JSON of its own, or deliver the answer to another request.
// If the client believed such an answer, the application could work under a lock that it does not
// hold. So an answer that lacks the fields of its route is rejected as foreign, and one that names
// another lock, client or token is rejected with errMismatch.
//
// In this file a field is a pointer where its absence must be told from its zero value.

package transport

import (
	"cmp"
	"encoding/json"
	"net/http"
	"strings"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
)

// errForeignOK is an answer with the status 200 that is not from Leasehold.
var errForeignOK = &foreignError{status: http.StatusOK}

// lockAnswer has the fields of the answers to an acquire, a renewal and a release. With one type
// for all three, a batch is decoded in one pass.
type lockAnswer struct {
	api.Grant
	ClientID string      `json:"client_id"`
	ValidFor *api.Millis `json:"valid_for_ms"`
	Released *bool       `json:"released"`
}

// decodeLockAnswer is the decode function of an acquire, a renewal or a release that is sent as a
// request of its own. It applies the same check as the call's result in a batch would get.
func (c *call) decodeLockAnswer(data []byte) error {
	var answer lockAnswer
	if json.Unmarshal(data, &answer) != nil {
		return errForeignOK
	}
	return c.check(&answer)
}

func readGrant(answer *lockAnswer, request *api.Acquire) (api.Grant, error) {
	hasNames := answer.Resource != "" && answer.ClientID != "" && answer.Mode != ""
	hasNumbers := answer.Token > 0 && answer.TTL > 0 && answer.ValidFor != nil
	if !hasNames || !hasNumbers {
		return api.Grant{}, errForeignOK
	}
	if answer.Resource != request.Resource ||
		answer.ClientID != request.ClientID ||
		answer.Mode != request.Mode {
		return api.Grant{}, errMismatch
	}
	hasSlot := answer.Slot != nil && *answer.Slot >= 0 && *answer.Slot < request.Permits
	if request.Permits > 0 && !hasSlot {
		return api.Grant{}, errForeignOK
	}
	answer.Grant.ValidFor = *answer.ValidFor
	return answer.Grant, nil
}

func decodeHolders(data []byte, resource string) ([]api.LockHolder, error) {
	var answer struct {
		Resource string           `json:"resource"`
		Holders  []api.LockHolder `json:"holders"`
	}
	err := json.Unmarshal(data, &answer)
	if err != nil || answer.Resource == "" || answer.Holders == nil {
		return nil, errForeignOK
	}
	if answer.Resource != resource {
		return nil, errMismatch
	}
	for _, holder := range answer.Holders {
		if holder.ClientID == "" || holder.Token <= 0 || holder.Mode == "" {
			return nil, errForeignOK
		}
	}
	return answer.Holders, nil
}

func decodeWithdrawn(data []byte, requestID string) error {
	var answer struct {
		RequestID string `json:"request_id"`
		// A gateway that echoes the request's body would have the id, but not this field.
		Was *string `json:"was"`
	}
	err := json.Unmarshal(data, &answer)
	if err != nil || answer.RequestID == "" || answer.Was == nil {
		return errForeignOK
	}
	if answer.RequestID != requestID {
		return errMismatch
	}
	return nil
}

func decodeCancelled(data []byte) (bool, error) {
	var answer struct {
		Cancelled *bool `json:"cancelled"`
	}
	if err := json.Unmarshal(data, &answer); err != nil || answer.Cancelled == nil {
		return false, errForeignOK
	}
	return *answer.Cancelled, nil
}

func readReleased(answer *lockAnswer) (bool, error) {
	if answer.Released == nil {
		return false, errForeignOK
	}
	return *answer.Released, nil
}

// readKeeperAnswer reads the answer to a renewal, and stores its validity in result.
func readKeeperAnswer(answer *lockAnswer, operation api.Operation, result *api.Result) error {
	if answer.ValidFor == nil {
		return errForeignOK
	}
	// A misdelivered answer to an acquire has a validity too, and must not pass for this renewal.
	if answer.Token != 0 && answer.Token != operation.Token {
		return errMismatch
	}
	result.ValidFor = *answer.ValidFor
	return nil
}

// decodeResults reads the answer to a batch of the keeper.
func decodeResults(data []byte, operations []api.Operation, results []api.Result) error {
	answers, err := decodeBatch(data, len(operations))
	for i, answer := range answers {
		check := func(body *lockAnswer) error {
			return readKeeperAnswer(body, operations[i], &results[i])
		}
		failure := answer.read(check)
		if results[i].Problem, _ = api.AsProblem(failure); failure != nil && results[i].Problem == nil {
			return errForeignOK
		}
	}
	return err
}

// result is the service's answer to one operation of a batch. Status and Held are set only in an
// independent batch, which is the kind that the combiner sends for concurrent acquires and
// releases.
type result struct {
	Status                   int
	Held                     bool
	Grant, Renewed, Released *lockAnswer
	Problem                  json.RawMessage
}

// decodeBatch returns a result for each operation. Any other answer counts as a refusal of the
// batch route, so that the client falls back to smaller batches or single requests.
func decodeBatch(data []byte, operations int) ([]result, error) {
	var answer struct{ Results []result }
	if json.Unmarshal(data, &answer) != nil || len(answer.Results) != operations {
		return nil, api.ErrRouteRefused
	}
	return answer.Results, nil
}

// read returns what the operation would have returned as a request of its own.
func (r result) read(check func(*lockAnswer) error) error {
	if r.Problem != nil {
		return decodeFailure(r.Problem, r.Status)
	}
	return check(cmp.Or(r.Grant, r.Renewed, r.Released, &lockAnswer{}))
}

// decodeFailure returns the error for an answer whose status is not 200: an [*api.Problem] if the
// body is Leasehold's, and otherwise a foreignError.
func decodeFailure(data []byte, status int) error {
	var problem api.Problem
	if err := json.Unmarshal(data, &problem); err != nil || !isOwn(&problem) {
		return &foreignError{status: status}
	}
	problem.Status = cmp.Or(status, problem.Status)
	return &problem
}

func isOwn(problem *api.Problem) bool {
	return strings.HasPrefix(problem.Type, "urn:leasehold:problem:") && problem.Code != ""
}
