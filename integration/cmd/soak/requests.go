package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/wait"
)

const (
	// webService is the service that gets requests.
	webService = "web"
	// requestPause is the time between two requests through one host.
	requestPause = 200 * time.Millisecond
	// explainPause is the time between two questions to the managers.
	explainPause = time.Second
	// outageGap is the time without a failed request that ends an outage.
	outageGap = 10 * time.Second
	// unexplainedTime is the longest outage for which "ctl explain" may find no fault. A longer one fails the run.
	unexplainedTime = 30 * time.Second
)

// A webClient sends requests to webService through every host, and records those that fail.
type webClient struct {
	fleet  *cluster.Fleet
	record *recorder
	failed atomic.Bool            // a request has failed since the last question to the managers
	cause  atomic.Pointer[string] // their last answer
}

// run sends requests until ctx ends. While they fail, it asks the managers why. That can take seconds, so the requests
// do not wait for it.
func (c *webClient) run(ctx context.Context) {
	c.cause.Store(new(string))
	var all sync.WaitGroup
	for _, m := range c.fleet.Members {
		all.Go(func() { c.send(ctx, m) })
	}
	for wait.Sleep(ctx, explainPause) {
		if c.failed.Swap(false) {
			cause := c.explain(ctx)
			c.cause.Store(&cause)
		}
	}
	all.Wait()
}

func (c *webClient) send(ctx context.Context, through *cluster.Member) {
	for wait.Sleep(ctx, requestPause) {
		at := c.record.now()
		if err := through.Request(ctx); err != nil && ctx.Err() == nil {
			c.failed.Store(true)
			c.record.put(line{Failed: &failedRequest{Host: through.Name(), At: at, Error: err.Error(), Cause: *c.cause.Load()}})
		}
	}
}

// explain returns the first fault that "ctl explain" shows without arguments, or "" if it finds none. Operators do not
// know where to look, so the question names no service.
func (c *webClient) explain(ctx context.Context) string {
	for _, m := range c.fleet.Managers() {
		if findings, err := m.Explain(ctx); err == nil {
			return presentFault(findings)
		}
	}
	return "no manager answers"
}

// presentFault returns the first cause that is not the note about a past failure. In a soak, the service nearly always
// has that note, so it would excuse every outage. No field of a finding marks it.
func presentFault(findings []cluster.Finding) string {
	for _, f := range findings {
		if !strings.Contains(f.Cause, ": it runs, after ") {
			return f.Cause
		}
	}
	return ""
}

// checkRequests returns an error for each outage that lasts longer than unexplainedTime.
func checkRequests(h history) error {
	var faults []error
	for _, outage := range h.unexplainedOutages() {
		if first, last := outage[0], outage[len(outage)-1]; last.At-first.At > int64(unexplainedTime) {
			faults = append(faults, fmt.Errorf("requests: %d failed from %v to %v while explain found no fault; the last one through %s: %s",
				len(outage), seconds(first.At), seconds(last.At), last.Host, last.Error))
		}
	}
	return errors.Join(faults...)
}

// unexplainedOutages returns the series of requests that failed while "ctl explain" found no fault. Successful requests
// do not end a series, because a dead replica fails only its share. A new fault does, because the managers need time to
// notice each. Requests through a host that has a fault do not count: a load balancer would avoid that host. The requests of
// trials have their own check, which counts them through every host.
func (h history) unexplainedOutages() [][]failedRequest {
	failed := slices.DeleteFunc(slices.Clone(h.failedRequests), func(r failedRequest) bool {
		return r.Service != "" || r.Cause != "" || h.hasFault(r.Host, r.At)
	})
	return h.outages(failed)
}

// outages sorts failed requests, and divides them into series. A series ends after outageGap without a failure, or when a fault begins.
func (h history) outages(failed []failedRequest) (outages [][]failedRequest) {
	slices.SortFunc(failed, func(a, b failedRequest) int { return cmp.Compare(a.At, b.At) })
	begin := 0
	for i, r := range failed {
		if next := i + 1; next == len(failed) || failed[next].At-r.At > int64(outageGap) || h.faultBegins(r.At, failed[next].At) {
			outages, begin = append(outages, failed[begin:next]), next
		}
	}
	return outages
}

func (h history) hasFault(host string, at int64) bool {
	return slices.ContainsFunc(h.hostFaults, func(f hostFault) bool { return f.Host == host && f.From <= at && at <= f.To })
}

func (h history) faultBegins(after, until int64) bool {
	return slices.ContainsFunc(h.hostFaults, func(f hostFault) bool { return after < f.From && f.From <= until })
}
