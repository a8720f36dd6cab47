package router

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func kernelOf(n *netns.Namespace) *kernel { return &kernel{Namespace: n, family: netlink.FAMILY_V4} }

// newTestRouter returns the router of node 1 on a new host. The end of the test removes it.
func newTestRouter(t *testing.T, l *networktest.LAN) (r *Router, host *netns.Namespace) {
	t.Helper()
	host = l.ConnectHost(1)
	r = New(Config{RunDir: t.TempDir(), HostNamespace: networktest.Path(host), Log: slog.New(slog.NewTextHandler(t.Output(), nil))})
	t.Cleanup(func() { must(t, r.Remove(context.Background())) })
	return r, host
}

// updateTo makes the kernel's objects match a state without containers.
func updateTo(t *testing.T, r *Router, in *dispatchv1.NetworkState, index uint64) {
	t.Helper()
	_, err := r.Update(t.Context(), Target{State: networktest.Parse(t, in), Index: index})
	must(t, errors.Join(err, r.Complete()))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
