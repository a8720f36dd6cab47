//go:build lab

package lab_test

import (
	"errors"
	"testing"
)

func TestASnapshotRevertsItsHostAndClonesItToAnother(t *testing.T) {
	l, _ := open(t)
	must := func(steps ...error) {
		t.Helper()
		if err := errors.Join(steps...); err != nil {
			t.Fatal(err)
		}
	}
	original, err := l.Host("dev01")
	must(err)
	clone, err := l.Host("dev02")
	must(err)
	must(original.CreateDisk(64<<20), clone.CreateDisk(64<<20), original.Boot(t.Context()))
	want(t, original, "echo old | tee /var/lib/skep/file", "old")
	snapshot, err := original.SnapshotDisk()
	must(err)
	want(t, original, "echo new | tee /var/lib/skep/file; sync /var/lib/skep/file", "new")
	if original.RestoreDisk(snapshot) == nil {
		t.Error("RestoreDisk succeeded on a host that is on, want an error")
	}

	must(clone.RestoreDisk(snapshot), clone.Boot(t.Context()))
	want(t, clone, "cat /var/lib/skep/file; echo clone >/var/lib/skep/file; sync /var/lib/skep/file", "old")
	must(original.Kill(), original.RestoreDisk(snapshot), original.Boot(t.Context()))
	want(t, original, "cat /var/lib/skep/file", "old")
}
