package main

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestTheClientCountsFailedRequestsAndTheLongestTimeWithoutAnAnswer(t *testing.T) {
	began := time.Now()
	c := &steadyClient{lastAnswer: began}
	for second, err := range []error{nil, nil, errors.New("refused"), errors.New("refused"), nil, nil} {
		c.record(began.Add(time.Duration(second)*time.Second), err)
	}
	if want := (outage{failed: 2, gap: 3 * time.Second}); c.outage != want {
		t.Errorf("got %+v, want %+v", c.outage, want)
	}
}

func TestOneFailedRequestMissesTheTargetOfAHandover(t *testing.T) {
	env := &environment{scenario: scenario{name: "handover", rows: handoverRows(atMost(0))}, book: &results{}}
	env.record(plannedWorks[0].name+failedRequests, "", plain, 1)
	if table, want := markdown(env.book.lines()), "| ≤ 0 | no |"; !strings.Contains(table, want) {
		t.Errorf("no %q in:\n%s", want, table)
	}
}
