package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/lab/hosts"
	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
)

const (
	second = int64(time.Second)
	// trialStart is the second at which the trial of each history begins. The helpers count from it.
	trialStart = 1000

	namedCause = "w1: other nodes cannot reach it on the data path.\nNext, on that host: ctl network check.\n"
	otherCause = "w2: other nodes cannot reach it on the data path.\n"
	noFault    = "All services are running.\n"
	namedAlert = "SkepNodeFaultCritical code=unreachable node=w1"
)

func at(seconds int64) int64 { return (trialStart + seconds) * second }

// every returns a line for every other second between two times.
func every(from, to int64, makeLine func(at int64) line) (lines []line) {
	for s := from; s <= to; s += 2 {
		lines = append(lines, makeLine(at(s)))
	}
	return lines
}

func fails(service, through string, from, to int64) []line {
	return every(from, to, func(at int64) line { return line{Failed: &failedRequest{Service: service, Host: through, At: at}} })
}

func explains(text string, from, to int64) []line {
	return every(from, to, func(at int64) line {
		return line{Answer: &explainAnswer{Asked: at, Answered: at + second/2, Text: text}}
	})
}

func fires(alert string, from, to int64) []line {
	return every(from, to, func(at int64) line {
		return line{Alerts: &firingAlerts{At: at, Alerts: []string{"SkepLogDiskLow instance=m1:9323 job=skep", alert}}}
	})
}

func container(slot string, from, to int64) []line {
	return []line{{Ran: &containerRun{Slot: slot, From: at(from), To: at(to), Gone: at(to) + 1}}}
}

// A trialCase is a history with one trial, and the verdict of one rule.
type trialCase struct {
	lasts  int64
	lines  []line
	tested int
	err    string // a part of the error; "" if the history keeps the rule
}

// checkRule judges the cases with an expectation.
func checkRule(t *testing.T, rule string, want expectation, cases map[string]trialCase) {
	t.Helper()
	for name, tt := range cases {
		h := history{
			trials:     []trialRun{{Fault: "fault", From: at(0), To: at(tt.lasts), Requests: 100, Want: want}},
			hostFaults: []hostFault{{Host: "w1", From: at(-10), To: at(tt.lasts + 10)}},
		}
		for _, l := range tt.lines {
			h.add(l)
		}
		counts, err := checkTrials(h)
		if (err == nil) != (tt.err == "") || err != nil && !strings.Contains(err.Error(), tt.err) {
			t.Errorf("%s: got %v, want %q", name, err, tt.err)
		}
		if got, applies := counts["fault"][rule]; got != tt.tested || !applies {
			t.Errorf("%s: the counts are%s, want %s %d", name, counts["fault"], rule, tt.tested)
		}
	}
}

func TestExplainMustNameTheCauseOnceRequestsHaveFailedFor30Seconds(t *testing.T) {
	t.Parallel()
	outage := fails("lone", "m1", 4, 100)
	checkRule(t, "explained", expectation{Cause: "w1: other nodes cannot reach it"}, map[string]trialCase{
		"named in time":                 {140, slices.Concat(outage, explains(noFault, 0, 32), explains(namedCause, 34, 98), explains(noFault, 100, 140)), 1, ""},
		"named too late":                {140, slices.Concat(outage, explains(noFault, 0, 34), explains(namedCause, 36, 140)), 1, "All services are running"},
		"named only at first":           {140, slices.Concat(outage, explains(namedCause, 0, 60), explains(noFault, 62, 140)), 1, "All services are running"},
		"another host is named":         {140, slices.Concat(outage, explains(otherCause, 0, 140)), 1, "w2: other nodes"},
		"explain never answers":         {140, outage, 1, "did not answer"},
		"only through the faulty host":  {140, slices.Concat(fails("lone", "w1", 4, 100), explains(noFault, 0, 140)), 1, "All services are running"},
		"a short outage":                {140, slices.Concat(fails("lone", "m1", 4, 34), explains(noFault, 0, 140)), 0, ""},
		"no answer within the outage":   {140, slices.Concat(fails("lone", "m1", 4, 36), explains(noFault, 38, 140)), 0, ""},
		"no request fails":              {140, explains(noFault, 0, 140), 0, ""},
		"an outage of an earlier trial": {140, slices.Concat(fails("lone", "m1", -200, -100), explains(noFault, -200, 140)), 0, ""},
	})
}

func TestTheAlertMustFireWithinTwoMinutesOfALongOutage(t *testing.T) {
	t.Parallel()
	outage := fails("lone", "m1", 4, 60)
	checkRule(t, "alerted", expectation{Alert: namedAlert}, map[string]trialCase{
		"in time":                     {140, slices.Concat(outage, fires(namedAlert, 124, 140)), 1, ""},
		"too late":                    {140, slices.Concat(outage, fires(namedAlert, 126, 140)), 1, "did not fire"},
		"only other alerts":           {140, slices.Concat(outage, fires(namedAlert+"0", 0, 140)), 1, "did not fire"},
		"only before the outage":      {140, slices.Concat(outage, fires(namedAlert, -100, 2)), 1, "did not fire"},
		"a short trial with an alert": {80, slices.Concat(outage, fires(namedAlert, 70, 80)), 1, ""},
		"a short trial without one":   {80, slices.Concat(outage, fires(namedAlert, 100, 110)), 0, ""},
		"a short outage":              {140, fails("lone", "m1", 4, 30), 0, ""},
	})
}

func TestRequestsToATaskThatMayMoveMustSucceedAgainWithinTwoMinutes(t *testing.T) {
	t.Parallel()
	outage := fails("lone", "m1", 0, 120)
	checkRule(t, "served again", expectation{Recovers: []string{"lone"}, NotThrough: "w1"}, map[string]trialCase{
		"in time":                      {140, outage, 1, ""},
		"too late":                     {140, fails("lone", "m1", 0, 122), 1, "still failed after 2m2s"},
		"they fail again":              {140, slices.Concat(fails("lone", "m1", 0, 60), fails("lone", "m2", 136, 136)), 1, "through m2"},
		"through the unreachable host": {140, slices.Concat(outage, fails("lone", "w1", 0, 140)), 1, ""},
		"a service that stays":         {140, slices.Concat(outage, fails("data", "m1", 0, 140)), 1, ""},
		"repaired before the limit":    {100, fails("lone", "m1", 0, 100), 0, ""},
		"no request fails":             {140, nil, 0, ""},
	})
}

func TestAHarmlessFaultCostsNoRequestAndIsStillNamed(t *testing.T) {
	t.Parallel()
	want, named := expectation{Cause: "w1: other nodes", Harmless: true}, explains(namedCause, 60, 90)
	checkRule(t, "harmless", want, map[string]trialCase{
		"no request fails":  {90, named, 1, ""},
		"one request fails": {90, slices.Concat(named, fails("lone", "w1", 50, 50)), 1, "1 of 100 requests failed"},
		"a short trial":     {20, nil, 0, ""},
	})
	checkRule(t, "noticed", want, map[string]trialCase{
		"named in time":  {90, slices.Concat(explains(noFault, 0, 58), named), 1, ""},
		"named too late": {90, slices.Concat(explains(noFault, 0, 60), explains(namedCause, 62, 90)), 1, "All services are running"},
		"a short trial":  {20, explains(noFault, 0, 20), 0, ""},
	})
}

func TestNoContainerOfAServiceThatMustStayStartsOrEnds(t *testing.T) {
	t.Parallel()
	stays := container("data.1", -5, 150)
	checkRule(t, "tasks stay", expectation{Stays: []string{"data"}}, map[string]trialCase{
		"it stays":                 {140, stays, 1, ""},
		"it ends":                  {140, container("data.1", -5, 70), 1, "ended at"},
		"a second one starts":      {140, slices.Concat(stays, container("data.1", 70, 150)), 1, "started at"},
		"another service moves":    {140, slices.Concat(stays, container("lone.1", -5, 72), container("lone.1", 70, 150)), 1, ""},
		"only in an earlier trial": {140, container("data.1", -300, -100), 0, ""},
		"a short trial":            {60, stays, 0, ""},
	})
}

func TestTheReportCountsHowOftenEachRuleWasTested(t *testing.T) {
	t.Parallel()
	want := expectation{Cause: "w1", Stays: []string{"data"}}
	counts, err := checkTrials(history{
		trials:     []trialRun{{Fault: "a", From: at(0), To: at(90), Want: want}, {Fault: "a", From: at(100), To: at(190), Want: want}},
		containers: []containerRun{{Slot: "data.1", To: at(200)}},
	})
	if got, want := counts["a"].String()+counts["b"].String(), " (tested: explained 0, tasks stay 2)"; got != want || err != nil {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestEachFaultOfATrialExpectsACauseAndAnAlertThatOthersDoNotSatisfy(t *testing.T) {
	t.Parallel()
	host := &cluster.Member{Host: &lab.Host{Host: new(hosts.Host)}}
	for _, tr := range allTrials() {
		want := tr.expect([]*cluster.Member{host, host})
		if _, err := regexp.Compile(want.Cause + want.Alert); err != nil {
			t.Errorf("%s: %v", tr.name, err)
		}
		if !strings.HasPrefix(tr.name, "steady") && (want.namesCause(noFault) || want.Alert == "" || want.isAlert("SkepLogDiskLow")) {
			t.Errorf("%s: expects %+v, want a cause and an alert of its own", tr.name, want)
		}
	}
}

func TestAnAlertIsFormattedWithItsNameAndSortedLabels(t *testing.T) {
	t.Parallel()
	labels := map[string]string{"__name__": "ALERTS", "alertstate": "firing", "node": "w1", "alertname": "SkepNodeFaultCritical", "code": "unreachable"}
	if got := formatAlert(labels); got != namedAlert {
		t.Errorf("got %q, want %q", got, namedAlert)
	}
}
