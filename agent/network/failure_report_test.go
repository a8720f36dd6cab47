package network

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/network/networktest"
)

func TestUpdatesThatKeepFailingAreReportedUntilOneSucceeds(t *testing.T) {
	t.Parallel()
	var got []string
	second := 0
	m := &Manager{cfg: Config{OnFailure: func(reason string) { got = append(got, fmt.Sprint(second, ":", reason)) }}}
	crash, other := errors.New("crash"), errors.New("other")
	for _, tt := range []struct {
		second int
		err    error
	}{
		{0, crash}, {1, crash}, {3, nil},
		{10, crash}, {11, crash}, {13, crash}, {17, crash}, {25, crash}, {41, other}, {71, nil}, {72, nil},
		{80, syscall.EADDRINUSE}, {90, syscall.EADDRINUSE},
	} {
		second = tt.second
		m.recordResult(tt.err, time.Unix(int64(second), 0))
	}
	if want := []string{"17:crash", "41:other", "71:"}; !slices.Equal(got, want) {
		t.Errorf("reports %q; want %q", got, want)
	}
}

func TestACheckAnswersWithAFaultWhileNftCrashes(t *testing.T) {
	h, s := newWire(t).host(1), networktest.NewSwarm("10.99.0.11")
	web := s.Network("web", "10.0.1.0/24")
	s.Task(1, s.Service("api", web, ""), web, "10.0.1.11")
	h.stop()
	h.set(s, 1)
	h.applyHere()
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "nft"), []byte("#!/bin/sh\nulimit -c 0\nkill -SEGV $$\n"), 0o700))
	t.Setenv("PATH", dir)
	if got, want := faultsFrom(t, h.manager, "", ""), "nft has crashed"; !strings.Contains(got, want) {
		t.Errorf("faults %q; want %q", got, want)
	}
}
