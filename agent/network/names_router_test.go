package network

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/skep-project/skep/agent/network/dns"
	"github.com/skep-project/skep/agent/network/networktest"
)

// TestTheDNSServerHasNamesOnlyWhileTheRouterExists: a node has the network of a rejected task only for a moment, in which
// the server may not have entered the router yet.
func TestTheDNSServerHasNamesOnlyWhileTheRouterExists(t *testing.T) {
	h := newWire(t).host(1)
	h.stop() // the test calls reconcile itself
	m, s := h.manager, networktest.NewSwarm("10.99.0.11")
	var calls []string
	m.cfg.OnNames = func(names dns.State) {
		calls = append(calls, fmt.Sprintf("%d networks, router %v", len(names.Networks), m.HasRouter()))
	}
	m.cfg.AwaitNames = func(context.Context) { calls = append(calls, fmt.Sprintf("await, router %v", m.HasRouter())) }
	web := s.Network("web", "10.0.1.0/24")
	s.Task(1, s.Service("api", web, "10.0.1.2"), web, "10.0.1.11")
	h.set(s, 1)
	files := filepath.Join(h.runDir, "net")
	must(t, os.WriteFile(files, nil, 0o600))
	if err := m.reconcile(t.Context()); err == nil {
		t.Fatal("the router was created although a file is in the way")
	}
	must(t, os.Remove(files))
	h.applyHere()
	m.SetState(nil, 2)
	h.applyHere()
	if want := []string{"1 networks, router true", "0 networks, router true", "await, router true"}; !slices.Equal(calls, want) || m.HasRouter() {
		t.Errorf("calls %q, then router %v; want %q, then none", calls, m.HasRouter(), want)
	}
}
