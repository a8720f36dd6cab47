package main

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
)

const (
	// alertLimit is the time from the first failed request of a long outage until the alert fires.
	alertLimit = 2 * time.Minute
	// servedLimit is the time from the start of a fault until requests succeed again.
	servedLimit = 2 * time.Minute
	// noticeLimit is the time from the start of a harmless fault until "ctl explain" names it.
	noticeLimit = time.Minute
	// moveTime is the time that a trial must last to show that tasks stay. Tasks leave an unhealthy node after about a minute.
	moveTime = 80 * time.Second
	// answerTime is a time that contains at least one whole run of "ctl explain".
	answerTime = int64(2*cluster.ExplainLimit + observePause)
)

// An expectation states what clients and operators must observe during a trial.
type expectation struct {
	// Cause is a regular expression for a part of the output of "ctl explain". It is empty if the trial has no fault to name.
	Cause string `json:"cause,omitempty"`
	// Alert is a regular expression for a whole alert. Other alerts do not count, because some always fire on the small disks of lab hosts.
	Alert string `json:"alert,omitempty"`
	// Harmless means that no request may fail, and that "ctl explain" must still name the cause, if there is one.
	Harmless bool `json:"harmless,omitempty"`
	// Recovers lists the services whose requests must succeed again before the repair, through each host except NotThrough.
	Recovers   []string `json:"recovers,omitempty"`
	NotThrough string   `json:"notThrough,omitempty"`
	// Stays lists the services of which no container may start or end.
	Stays []string `json:"stays,omitempty"`
}

// namesCause reports whether the output of "ctl explain" names the cause. An invalid expression matches nothing.
func (e expectation) namesCause(output string) bool {
	found, _ := regexp.MatchString("(?s)"+e.Cause, output)
	return found
}

// isAlert reports whether an alert is the expected one. An invalid expression matches nothing.
func (e expectation) isAlert(alert string) bool {
	found, _ := regexp.MatchString("^(?:"+e.Alert+")$", alert)
	return found
}

// A trialRule judges one trial. tested is false if the trial could not have broken the rule, for example because it was too short,
// or because its requests did not fail.
type trialRule struct {
	name    string
	applies func(expectation) bool
	judge   func(history, trialRun) (tested bool, err error)
}

var trialRules = []trialRule{
	{"explained", func(e expectation) bool { return e.Cause != "" }, history.judgeExplained},
	{"alerted", func(e expectation) bool { return e.Alert != "" }, history.judgeAlerted},
	{"served again", func(e expectation) bool { return len(e.Recovers) > 0 }, history.judgeServedAgain},
	{"noticed", func(e expectation) bool { return e.Harmless && e.Cause != "" }, history.judgeNoticed},
	{"harmless", func(e expectation) bool { return e.Harmless }, history.judgeHarmless},
	{"tasks stay", func(e expectation) bool { return len(e.Stays) > 0 }, history.judgeTasksStay},
}

// testCounts has, for each rule that applies to a fault, the number of trials that have put the rule to the test.
type testCounts map[string]int

// String returns the counts as the end of a line of the report.
func (c testCounts) String() string {
	var counts []string
	for _, rule := range trialRules {
		if n, applies := c[rule.name]; applies {
			counts = append(counts, fmt.Sprintf("%s %d", rule.name, n))
		}
	}
	if len(counts) == 0 {
		return ""
	}
	return " (tested: " + strings.Join(counts, ", ") + ")"
}

// checkTrials applies the rules to each trial, and returns the counts by the name of the fault.
func checkTrials(h history) (map[string]testCounts, error) {
	counts := map[string]testCounts{}
	var faults []error
	for _, t := range h.trials {
		if counts[t.Fault] == nil {
			counts[t.Fault] = testCounts{}
		}
		for _, rule := range trialRules {
			if !rule.applies(t.Want) {
				continue
			}
			tested, err := rule.judge(h, t)
			n := counts[t.Fault][rule.name]
			if tested {
				n++
			}
			counts[t.Fault][rule.name] = n
			if err != nil {
				faults = append(faults, fmt.Errorf("trial %q from %v: %w", t.Fault, seconds(t.From), err))
			}
		}
	}
	return counts, errors.Join(faults...)
}

// failedIn returns the failed requests of a trial's client, through every host.
func (h history) failedIn(t trialRun) []failedRequest {
	return slices.DeleteFunc(slices.Clone(h.failedRequests), func(r failedRequest) bool { return r.Service == "" || r.At < t.From || r.At > t.To })
}

// A period has the times of the first and the last failed request of an outage.
type period struct{ from, to int64 }

// longOutages returns the outages of a trial that last longer than unexplainedTime.
func (h history) longOutages(t trialRun) (long []period) {
	for _, outage := range h.outages(h.failedIn(t)) {
		if p := (period{outage[0].At, outage[len(outage)-1].At}); p.to-p.from > int64(unexplainedTime) {
			long = append(long, p)
		}
	}
	return long
}

// judgeExplained requires that "ctl explain" names the cause from unexplainedTime after the start of an outage until its end.
func (h history) judgeExplained(t trialRun) (tested bool, err error) {
	for _, outage := range h.longOutages(t) {
		answered, err := h.namesCauseThroughout(t.Want, outage.from+int64(unexplainedTime), outage.to)
		if err != nil {
			return true, fmt.Errorf("requests failed from %v to %v, but %w", seconds(outage.from), seconds(outage.to), err)
		}
		tested = tested || answered
	}
	return tested, nil
}

// judgeNoticed requires that "ctl explain" names the cause from noticeLimit on, although no request fails.
func (h history) judgeNoticed(t trialRun) (tested bool, err error) {
	answered, err := h.namesCauseThroughout(t.Want, t.From+int64(noticeLimit), t.To)
	return answered || err != nil, err
}

// namesCauseThroughout returns an error unless each run of "ctl explain" between two times has named the cause. If the time is
// too short for a run, answered may be false without an error.
func (h history) namesCauseThroughout(want expectation, from, to int64) (answered bool, err error) {
	for _, a := range h.answers {
		if a.Asked < from || a.Answered > to {
			continue
		}
		if !want.namesCause(a.Text) {
			return true, fmt.Errorf("explain printed %q at %v, want %q", a.Text, seconds(a.Asked), want.Cause)
		}
		answered = true
	}
	if !answered && to-from > answerTime {
		return false, fmt.Errorf("explain did not answer from %v to %v", seconds(from), seconds(to))
	}
	return answered, nil
}

// judgeAlerted requires that the alert fires within alertLimit after the start of each long outage, even if the outage ends earlier.
// A trial that ends before that limit and before the alert decides nothing.
func (h history) judgeAlerted(t trialRun) (tested bool, err error) {
	for _, outage := range h.longOutages(t) {
		deadline := outage.from + int64(alertLimit)
		fired := slices.ContainsFunc(h.alerts, func(f firingAlerts) bool {
			return outage.from <= f.At && f.At <= min(deadline, t.To) && slices.ContainsFunc(f.Alerts, t.Want.isAlert)
		})
		if !fired && deadline <= t.To {
			return true, fmt.Errorf("requests failed from %v to %v, but the alert %q did not fire within %v", seconds(outage.from), seconds(outage.to), t.Want.Alert, alertLimit)
		}
		tested = tested || fired
	}
	return tested, nil
}

// judgeServedAgain requires that no request to a service that must recover fails after servedLimit.
func (h history) judgeServedAgain(t trialRun) (tested bool, err error) {
	deadline, hasFailed := t.From+int64(servedLimit), false
	for _, r := range h.failedIn(t) {
		if !slices.Contains(t.Want.Recovers, r.Service) || r.Host == t.Want.NotThrough {
			continue
		}
		if r.At > deadline {
			return true, fmt.Errorf("a request to %s through %s still failed after %v: %s", r.Service, r.Host, seconds(r.At-t.From), r.Error)
		}
		hasFailed = true
	}
	return hasFailed && t.To > deadline+int64(outageGap), nil
}

// judgeHarmless requires that no request fails.
func (h history) judgeHarmless(t trialRun) (tested bool, err error) {
	if failed := h.failedIn(t); len(failed) > 0 {
		r := failed[0]
		return true, fmt.Errorf("%d of %d requests failed, want none; the first one to %s through %s at %v: %s", len(failed), t.Requests, r.Service, r.Host, seconds(r.At), r.Error)
	}
	return t.Requests > 0 && t.To-t.From >= int64(noticeLimit), nil
}

// judgeTasksStay requires that no container of a service that must stay starts or ends during the trial.
func (h history) judgeTasksStay(t trialRun) (tested bool, err error) {
	during := func(at int64) bool { return t.From < at && at <= t.To }
	stayed := false
	var faults []error
	for _, c := range h.containers {
		service, _, _ := strings.Cut(c.Slot, ".")
		switch {
		case !slices.Contains(t.Want.Stays, service):
		case during(c.From):
			faults = append(faults, fmt.Errorf("%s started at %v, but no task of that service may move", c, seconds(c.From)))
		case during(c.Gone):
			faults = append(faults, fmt.Errorf("%s ended at %v, but no task of that service may move", c, seconds(c.Gone)))
		case c.From <= t.From && t.From < c.To:
			stayed = true
		}
	}
	return len(faults) > 0 || stayed && t.To-t.From >= int64(moveTime), errors.Join(faults...)
}
