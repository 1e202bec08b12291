// The fake's memory of the runs of jobs, and its rule against repeats.

package leaseholdtest

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
)

// maxRuns is how many runs of a job the service remembers.
const maxRuns = 20

// run is a run of a job that has ended.
type run struct {
	api.Job
	hasSucceeded bool
}

// blocks reports whether the run's at-least time is not over. The fake and its callers share one
// clock, so the time when a run was due also stands for the time of its grant.
func (r run) blocks() bool { return time.Since(r.DueAt).Abs() < r.AtLeast.Duration() }

// rememberLocked records the end of a claim, if the claim is the run of a job.
func (f *Fake) rememberLocked(c *claim, report api.Report) {
	if c.Job == nil {
		return
	}
	ended := run{Job: *c.Job, hasSucceeded: report.Outcome == api.Succeeded}
	if report.AtLeast != nil {
		ended.AtLeast = *report.AtLeast
	}
	if f.runs == nil {
		f.runs = map[string][]run{}
	}
	runs := append(f.runs[c.Resource], ended)
	f.runs[c.Resource] = runs[max(len(runs)-maxRuns, 0):]
}

// refuseRepeatLocked returns a refusal if the request would repeat a run. A plain try does so
// during the at-least time of the newest run, and a request that may wait never does.
func (f *Fake) refuseRepeatLocked(request api.Acquire) error {
	runs, job := f.runs[request.Resource], request.Job
	isRepeat := request.Wait == 0 && len(runs) > 0 && runs[len(runs)-1].blocks()
	if job != nil {
		isRepeat = slices.ContainsFunc(runs, func(r run) bool {
			counts := r.hasSucceeded || !job.UntilSuccess
			return counts && (r.blocks() || (job.Period != "" && job.Period == r.Period))
		})
	}
	if !isRepeat {
		return nil
	}
	return &api.Problem{
		Status: http.StatusConflict,
		Code:   api.CodeHeld,
		Reason: "already_ran",
		Detail: fmt.Sprintf("the job %q has already run", request.Resource),
	}
}
