package exectest

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A NetworkHost is a host for [ConformNetwork].
type NetworkHost struct {
	// Network returns the network of a newly started agent.
	Network func() exec.Network
	// Deliver gives the latest network the state at index, which contains a task with these
	// addresses.
	Deliver func(index uint64, task id.ID, addresses ...netip.Addr)
}

// ConformNetwork tests that a network has the properties that [exec.Network] requires. host
// prepares a host without namespaces.
func ConformNetwork(t *testing.T, host func(t *testing.T) NetworkHost) {
	const index = 42
	addresses := []netip.Addr{netip.MustParseAddr("10.0.1.11"), netip.MustParseAddr("10.0.2.31")}
	for name, test := range map[string]func(t *testing.T, ctx context.Context, h NetworkHost, task id.ID){
		"attach waits for the network state of the task": func(t *testing.T, ctx context.Context, h NetworkHost, task id.ID) {
			n := h.Network()
			h.Deliver(index-1, id.New(), netip.MustParseAddr("10.0.1.10"))
			early, stop := context.WithTimeout(ctx, 10*time.Millisecond)
			defer stop()
			if _, err := n.Attach(early, task, index, nil); err == nil {
				t.Error("attach returned before the network state had the task")
			}
			h.Deliver(index, task, addresses...)
			ns, err := n.Attach(ctx, task, index, nil)
			must(t, "attach", err)
			if !slices.Equal(ns.Addresses, addresses) || ns.Path == "" || !ns.Nameserver.IsValid() {
				t.Errorf("attach returned %+v, want a path, the addresses %v and a name server", ns, addresses)
			}
		},
		"every step may be repeated, also by the next agent": func(t *testing.T, ctx context.Context, h NetworkHost, task id.ID) {
			var first exec.NetworkNamespace
			for range 2 {
				n := h.Network()
				h.Deliver(index, task, addresses...)
				for range 2 {
					ns, err := n.Attach(ctx, task, index, nil)
					must(t, "attach", err)
					if first.Path == "" {
						first = ns
					}
					if ns.Path != first.Path || !slices.Equal(ns.Addresses, first.Addresses) || ns.Nameserver != first.Nameserver {
						t.Errorf("attach returned %+v, and %+v before", ns, first)
					}
				}
			}
			n := h.Network()
			for range 2 {
				must(t, "detach", n.Detach(ctx, task))
			}
		},
		"a task without a namespace can be detached": func(t *testing.T, ctx context.Context, h NetworkHost, task id.ID) {
			must(t, "detach", h.Network().Detach(ctx, task))
		},
		"a task that gets no connections is drained at once": func(t *testing.T, ctx context.Context, h NetworkHost, task id.ID) {
			n := h.Network()
			for range 2 { // without a network state, and with one
				began := time.Now()
				must(t, "drain", n.Drain(ctx, task))
				if d := time.Since(began); d > 400*time.Millisecond {
					t.Errorf("drained after %v; want at once", d)
				}
				h.Deliver(index, task, addresses...)
			}
		},
		"a detached task can be attached again": func(t *testing.T, ctx context.Context, h NetworkHost, task id.ID) {
			n := h.Network()
			h.Deliver(index, task, addresses...)
			for range 2 {
				_, err := n.Attach(ctx, task, index, nil)
				must(t, "attach", err)
				must(t, "detach", n.Detach(ctx, task))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, stop := context.WithTimeout(t.Context(), 30*time.Second)
			defer stop()
			test(t, ctx, host(t), id.New())
		})
	}
}

// networked returns the template with a network.
func networked(template *modelv1.TaskTemplate) *modelv1.TaskTemplate {
	template = proto.CloneOf(template)
	template.Networks = []*modelv1.NetworkMembership{{Network: id.New().Bytes()}}
	return template
}

// connected reports whether a task has a network namespace.
func (r *conformanceRun) connected(s exec.Spec) bool {
	return slices.Contains(r.network.Tasks(), s.Task)
}

func connects(t *testing.T, r *conformanceRun) {
	s, c := r.started(t, networked(r.Forever))
	if !r.connected(s) {
		t.Error("a container has no network namespace")
	}
	must(t, "shut down", c.Shutdown(r.ctx))
	if r.connected(s) {
		t.Error("an ended container has a network namespace")
	}
	must(t, "remove", c.Remove(r.ctx))
	if s, _ := r.started(t, r.Forever); r.connected(s) {
		t.Error("a container without networks has a network namespace")
	}
}

func listsListeners(t *testing.T, r *conformanceRun) {
	_, own := r.started(t, networked(r.Forever))
	_, err := own.Listeners(r.ctx)
	must(t, "list the listeners", err)
	must(t, "shut down", own.Shutdown(r.ctx))
	if _, err := own.Listeners(r.ctx); !errors.Is(err, exec.ErrGone) {
		t.Errorf("listeners of an ended container: %v, want %v", err, exec.ErrGone)
	}
	_, shared := r.started(t, r.Forever)
	if _, err := shared.Listeners(r.ctx); !errors.Is(err, exec.ErrNoAddress) {
		t.Errorf("listeners in the host's network: %v, want %v", err, exec.ErrNoAddress)
	}
}

// drains checks that a container runs until its network is drained, and then stops even if that
// failed.
func drains(t *testing.T, r *conformanceRun) {
	s, c := r.started(t, networked(r.Forever))
	calls := 0
	r.network.SetDrain(func(_ context.Context, task id.ID) error {
		if c, _ := r.listed(t, s.Task); task != s.Task || !c.Running {
			t.Errorf("drained task %s while task %s runs: %v; want that task, running", task, s.Task, c.Running)
		}
		calls++
		return errors.New("broken")
	})
	defer r.network.SetDrain(nil)
	must(t, "shut down", c.Shutdown(r.ctx))
	if c, _ := r.listed(t, s.Task); calls != 1 || c.Running {
		t.Errorf("drained %d times, the container still runs: %v; want once and a stopped container", calls, c.Running)
	}
}

func rejectsNetwork(t *testing.T, r *conformanceRun) {
	r.network.SetError(taskstate.Reject(errors.New("no such network")))
	c := r.runtime().Task(r.spec(networked(r.Forever)))
	if err := c.Prepare(r.ctx); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "no such network") {
		t.Errorf("prepare: %v, want a rejection with the reason", err)
	}
	r.network.SetError(nil)
	must(t, "remove", c.Remove(r.ctx))
}

// disconnects removes a container while its network namespace cannot be removed.
func disconnects(t *testing.T, r *conformanceRun) {
	s, c := r.started(t, networked(r.Forever))
	r.network.SetError(errors.New("broken"))
	if err := c.Remove(r.ctx); err == nil {
		t.Error("Remove returned no error, although the network namespace remains")
	}
	if _, ok := r.listed(t, s.Task); !ok {
		t.Error("the task is not listed, although its network namespace remains")
	}
	r.network.SetError(nil)
	must(t, "remove again", r.runtime().Task(exec.Spec{Cluster: s.Cluster, Node: s.Node, Task: s.Task}).Remove(r.ctx))
	if _, ok := r.listed(t, s.Task); ok || r.connected(s) {
		t.Error("the task is still listed or has a network namespace")
	}
}
