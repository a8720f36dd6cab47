package main

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/testenv"
)

// checkCI returns an error that names each test that no tier runs, and each security claim without a test in CI.
func checkCI(repository fs.FS, r results, longPackages []string) error {
	excepted, err := readExceptions(repository)
	if err != nil {
		return err
	}
	declared, err := declaredTests(repository)
	if err != nil {
		return err
	}
	claims, err := readClaims(repository)
	if err != nil {
		return err
	}
	lost := unexplainedSkips(r, excepted, longPackages)
	for _, t := range declared {
		if r.outcomes[t] == notStarted && !excepted[t] {
			lost = append(lost, fmt.Sprintf("%v: no phase has started it", t))
		}
	}
	for t := range excepted {
		if r.outcomes[t] == notStarted && !slices.Contains(declared, t) {
			lost = append(lost, fmt.Sprintf("%v: %s lists it, but there is no such test", t, exceptionsFile))
		}
	}
	for _, c := range claims {
		if !slices.ContainsFunc(c.tests, r.ran) && !slices.ContainsFunc(c.tests, isClaimOfLongTier) {
			lost = append(lost, fmt.Sprintf("%s: CI has run no test of %q", claimsFile, c.text))
		}
	}
	return report(lost)
}

// isClaimOfLongTier reports whether a security claim may rely on this test, which CI does not run. ctl for Windows runs
// only under Wine.
func isClaimOfLongTier(t test) bool { return t.pkg == "integration/lab/windows" }

// checkLongPart returns an error that names each test that a part of the last tier has skipped, and each of its suites
// without a test that has run.
func checkLongPart(repository fs.FS, r results, suites []string) error {
	excepted, err := readExceptions(repository)
	if err != nil {
		return err
	}
	lost := unexplainedSkips(r, excepted, nil)
	tested := map[string]bool{}
	for t := range r.outcomes {
		if r.ran(t) {
			tested["./"+t.pkg] = true
		}
	}
	for _, suite := range suites {
		if !tested[suite] {
			lost = append(lost, suite+": no test of this suite has run")
		}
	}
	return report(lost)
}

// unexplainedSkips describes the skipped tests, except the excepted ones and the long ones of longPackages.
func unexplainedSkips(r results, excepted map[test]bool, longPackages []string) []string {
	var lost []string
	for t, reasons := range r.skipReasons {
		isLong := slices.ContainsFunc(reasons, func(reason string) bool { return strings.HasSuffix(reason, testenv.LongReason) })
		switch {
		case r.ran(t) || excepted[t]:
		case !isLong:
			lost = append(lost, fmt.Sprintf("%v: skipped: %s", t, strings.Join(slices.Compact(reasons), "; ")))
		case !slices.Contains(longPackages, "./"+t.pkg):
			lost = append(lost, fmt.Sprintf("%v: it is long, but no part in tools/make/tiers.mk has its package", t))
		}
	}
	return lost
}

// maxReported limits the lines of the error: if a package does not build, all its tests are lost.
const maxReported = 40

func report(lost []string) error {
	if len(lost) == 0 {
		return nil
	}
	slices.Sort(lost)
	return fmt.Errorf("lost tests (%d); see docs/dev/testing.md:\n  %s", len(lost), strings.Join(lost[:min(len(lost), maxReported)], "\n  "))
}
