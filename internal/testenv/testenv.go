// Package testenv lets a test state what it needs and how long it takes, which decides the tier that runs it:
//
//	testenv.Need(t, testenv.Root, "nft") // make ci
//	testenv.Slow(t)                      // make ci
//	testenv.Long(t)                      // make test-long
//
// A test without such a call runs in "make test", which passes -short. Plain "go test" runs all but the long tests, and
// skips those whose needs the machine does not meet. The other targets of make let these fail, so that no test is lost
// unnoticed. docs/dev/testing.md describes the tiers.
package testenv

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// The variables with which make selects a tier. Each is on if its value is 1.
const (
	strictVariable = "SKEP_TEST_STRICT" // an unmet need fails the test
	longVariable   = "SKEP_TEST_LONG"   // long tests run
)

// LongReason is the message with which Long skips a test. The check for lost tests looks for it.
const LongReason = "takes long: make test-long runs it, or " + longVariable + "=1"

// A Requirement is Root, the name of a program in PATH, or the absolute path of a file.
type Requirement string

// Root requires that the test runs as root, with the right to mount and to create namespaces. Root in an ordinary
// container lacks that right.
const Root Requirement = "root"

func (r Requirement) check() (err error) {
	switch {
	case r == Root:
		if !IsRoot() {
			err = errors.New("the process is not root with CAP_SYS_ADMIN")
		}
	case filepath.IsAbs(string(r)):
		_, err = os.Stat(string(r))
	default:
		_, err = exec.LookPath(string(r))
	}
	return err
}

// Need ends the test with [Lacks] unless the machine meets all requirements. Under -short it always skips the test, so
// that "make test" is the same for each user and machine.
func Need(t testing.TB, requirements ...Requirement) {
	t.Helper()
	if testing.Short() {
		t.Skipf("needs %v: make ci runs it", requirements)
	}
	for _, r := range requirements {
		if err := r.check(); err != nil {
			Lacks(t, "%s: %v", r, err)
		}
	}
}

// Built returns the path of something that make builds and passes in an environment variable. It ends the test as [Need]
// does if the variable is empty or the path does not exist. The elements are appended to the path.
func Built(t testing.TB, variable string, elements ...string) string {
	t.Helper()
	if os.Getenv(variable) == "" {
		Lacks(t, "%s, which make sets", variable)
	}
	path, err := filepath.Abs(filepath.Join(os.Getenv(variable), filepath.Join(elements...)))
	if err != nil {
		t.Fatal(err)
	}
	Need(t, Requirement(path))
	return path
}

// Lacks ends a test that has found out by itself that the machine lacks something, which the message names. It skips the
// test, except under "make ci" and "make test-long", where it fails.
func Lacks(t testing.TB, format string, args ...any) {
	t.Helper()
	message := "needs " + fmt.Sprintf(format, args...)
	if os.Getenv(strictVariable) == "1" && !testing.Short() {
		t.Fatal(message)
	}
	t.Skip(message)
}

// Slow skips a test under -short, because it takes too long for "make test".
func Slow(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("slow: make ci runs it")
	}
}

// Long skips a test outside "make test-long".
func Long(t testing.TB) {
	t.Helper()
	if !IsLong() || testing.Short() {
		t.Skip(LongReason)
	}
}

// IsLong reports whether long tests run. A test can use it to add cases or repetitions.
func IsLong() bool { return os.Getenv(longVariable) == "1" }
