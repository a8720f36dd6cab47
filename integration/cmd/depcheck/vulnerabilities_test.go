package main

import (
	"os"
	"strings"
	"testing"
)

// Messages of govulncheck, without most of the fields that depcheck ignores.
const (
	withDatabase    = `{"config":{"db":"https://db.test","db_last_modified":"2026-08-21T10:00:00Z"}}`
	withoutDatabase = `{"config":{"db":"https://db.test"}}`
	imported        = `{"finding":{"osv":"GO-2026-0002","trace":[{"module":"a.test/lib","package":"a.test/lib"}]}}`
	called          = `{"finding":{"osv":"GO-2026-0001","fixed_version":"v1.3.0",
		"trace":[{"module":"a.test/lib","function":"Parse"},{"module":"m","function":"main"}]}}`
)

// newScanFixture returns a fixture that only scans, and has an exception for the finding in called.
func newScanFixture(t *testing.T, probe, scan string) *fixture {
	f := newFixture(t)
	f.only = []string{scanName}
	f.fakeGovulncheck(probe, scan)
	f.write(exceptionsFile, "a.test/lib GO-2026-0001 the input is constant")
	return f
}

func TestOnlyAReachableVulnerabilityWithoutAnExceptionFails(t *testing.T) {
	f := newScanFixture(t, prints(withDatabase), prints(withDatabase+imported+called+called))
	f.expect(0, "excused ctl: a.test/lib GO-2026-0001")
	f.write(exceptionsFile, "")
	f.expect(5, "FAIL runc: a.test/lib GO-2026-0001 is reachable (fixed in v1.3.0)")
	f.fakeGovulncheck(prints(withDatabase), prints(withDatabase+imported))
	f.expect(0, "ok ctl: no reachable vulnerability in the database of 2026-08-21")
}

func TestAnUnreachableDatabaseIsReportedAndFailsIfRequired(t *testing.T) {
	const message = " vulnerabilities: nothing was scanned: the vulnerability database cannot be reached at https://db.test"
	f := newScanFixture(t, prints(withoutDatabase), "exit 1")
	if got, want := f.expect(0), "NOT CHECKED"+message; got != want {
		t.Errorf("got the report %q, want %q", got, want)
	}
	f.requireDB = true
	f.expect(1, "FAIL"+message)
}

func TestABrokenScanFails(t *testing.T) {
	for _, broken := range []string{prints(withDatabase) + "; exit 1", "true", prints(withDatabase + `{"finding":`)} {
		newScanFixture(t, broken, "true").expect(1, "nothing was scanned")
		newScanFixture(t, prints(withDatabase), broken).expect(5, "FAIL ctl: scan for vulnerabilities")
	}
}

func TestTheRuntimeIsScannedWithItsBuildSettings(t *testing.T) {
	f := newScanFixture(t, prints(withDatabase), `echo "cgo=$CGO_ENABLED $*" >>"$0.calls"; `+prints(withDatabase+called))
	f.runtimeTags, f.db = "no_cri no_zfs", "file:///db"
	f.expect(0)
	got, _ := os.ReadFile(f.govulncheck + ".calls")
	flags := " -format=json -db=file:///db -C " + f.root + "/tools/runtime -tags="
	for _, want := range []string{"cgo=0" + flags + "no_cri,no_zfs github.com/containerd/", "cgo=1" + flags + "seccomp,"} {
		if !strings.Contains(string(got), want) {
			t.Errorf("got the calls\n%swant one with %q", got, want)
		}
	}
}
