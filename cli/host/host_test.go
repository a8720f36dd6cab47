package host

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/hostcheck"
	"github.com/skep-project/skep/agent/userns"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/packaging"
)

func TestOnlyAHostThatWasCheckedAndWorksGetsExitCodeZero(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		result hostreport.Result
		want   string
		fails  bool
	}{
		{hostreport.Result{Status: hostreport.Works}, "fips     works\n\ndev01 can run Skep.", false},
		{hostreport.Result{Status: hostreport.Limited, Without: "x", Reason: "y", Command: "z"}, "fips     works without x: y\n         fix: z\n\ndev01 can run Skep, with 1 limit.", false},
		{hostreport.Result{Status: hostreport.Broken, Reason: "y"}, "fips     does not work: y\n\ndev01 fails 1 check.", true},
		{hostreport.Result{Status: hostreport.Unchecked, Reason: "y"}, "fips     not checked: y\n\ndev01 was not checked completely.", true},
	} {
		tt.result.Name = hostreport.FIPS
		report := hostreport.Report{Host: "dev01", Checks: []hostreport.Result{{Name: hostreport.Runtime, Status: hostreport.Works}, tt.result}}
		if got, want := reportText(report), "runtime  works\n"+tt.want; got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
		if err := verdict(report, true); (err != nil) != tt.fails {
			t.Errorf("%s: got the error %v, want one: %t", tt.result.Status, err, tt.fails)
		}
	}
}

func TestACheckWithTwoProblemsCountsOnce(t *testing.T) {
	t.Parallel()
	report := hostreport.Report{Host: "dev01", Checks: []hostreport.Result{
		{Name: hostreport.Routing, Status: hostreport.Broken, Reason: "a"}, {Name: hostreport.Routing, Status: hostreport.Broken, Reason: "b"},
	}}
	if got := reportText(report); !strings.HasSuffix(got, "dev01 fails 1 check.") {
		t.Errorf("got\n%s\nwant one failed check", got)
	}
}

func TestTheChecksUseTheFlagsOfTheDaemon(t *testing.T) {
	t.Parallel()
	defaults := hostcheck.Host{StateDir: "/var/lib/skep", RunDir: "/run/skep"}
	fips := defaults
	fips.FIPS = true
	for text, want := range map[string]hostcheck.Host{
		packaging.Default: defaults,
		"# SKEP_FLAGS=--fips\nSKEP_FLAGS=--fips=false": defaults,
		`SKEP_FLAGS="--fips"`:                          fips,
		"GODEBUG=fips140=on":                           fips,
		"SKEP_FLAGS='--state-dir /a --run-dir=/b --containerd /c.sock --userns-ids 1000000-1999999'": {
			StateDir: "/a", RunDir: "/b", Containerd: "/c.sock", UsernsIDs: userns.Pool{First: 1000000, Last: 1999999},
		},
	} {
		if got := ParseSettings(text); got != want {
			t.Errorf("%q: got %+v, want %+v", strings.TrimSpace(text), got, want)
		}
	}
}
