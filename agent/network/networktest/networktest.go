// Package networktest has the fixtures for the tests of package network and the packages below it.
//
// A [Swarm] builds the states that managers send, and [DrawState] and [DrawChange] draw random ones. A [LAN] connects
// hosts that are network namespaces; a test that uses one is skipped without root.
//
// The package imports state, overlay and netns, so their tests use it from external test packages.
//
// Invariant: no packet of a LAN leaves this machine.
package networktest

import (
	"context"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/wait"
)

// Timeout limits each wait of a test.
const Timeout = 20 * time.Second

// Eventually waits until f returns nil. After Timeout, it fails the test with the last error.
func Eventually(t testing.TB, f func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	for {
		err := f()
		if err == nil {
			return
		}
		if !wait.Sleep(ctx, 10*time.Millisecond) {
			t.Fatal(err)
		}
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
