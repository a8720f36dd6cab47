package virtualtime

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/clusterspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// saveState copies the state from a host's disk. The daemon must be stopped.
func (h *host) saveState() string {
	h.c.t.Helper()
	dir := filepath.Join(h.c.t.TempDir(), "state")
	if err := os.CopyFS(dir, os.DirFS(filepath.Join(h.disk, "state"))); err != nil {
		h.c.t.Fatal(err)
	}
	return dir
}

// loadState replaces the state on a host's disk with an image. The daemon must be stopped.
func (h *host) loadState(image string) {
	h.c.t.Helper()
	state := filepath.Join(h.disk, "state")
	if err := os.RemoveAll(state); err != nil {
		h.c.t.Fatal(err)
	}
	if err := os.CopyFS(state, os.DirFS(image)); err != nil {
		h.c.t.Fatal(err)
	}
}

// image returns a copy of the host's state, and restarts the daemon for it.
func (h *host) image() string {
	h.shutdown()
	defer h.start()
	return h.saveState()
}

// startClone starts another machine from an image.
func (c *cluster) startClone(image string) *host {
	clone := c.host("clone")
	clone.shutdown()
	clone.loadState(image)
	clone.start()
	return clone
}

// runOn creates a service with one task on a host, and waits until the task runs.
func (h *host) runOn(name string, at *host) {
	h.c.t.Helper()
	tpl := template("app:1")
	tpl.Placement.Constraints = []string{"node.id == " + at.id.String()}
	if _, err := h.control().CreateService(h.c.t.Context(), &controlv1.CreateServiceRequest{RequestId: requestID(), Spec: replicated(name, 1), Template: tpl}); err != nil {
		h.c.t.Fatalf("create %s: %v", name, err)
	}
	h.c.until(5*time.Second, "the task of "+name+" running", func() bool { return len(h.tasks(name, isRunning)) == 1 })
}

func leaderOf(c *cluster, ms []*host) *host {
	c.until(time.Minute, "a leader", func() bool { return slices.ContainsFunc(ms, (*host).leads) })
	return ms[slices.IndexFunc(ms, (*host).leads)]
}

// A cloneStory is a swarm in which a clone runs beside its original, which has a task of the service db.
type cloneStory struct {
	*cluster
	ms              []*host
	original, clone *host
	task            []string
}

// withClone runs a test for the clone of a worker and of a manager, with one manager and with three. It starts the test
// when the swarm has found the clone.
func withClone(t *testing.T, test func(t *testing.T, s *cloneStory)) {
	t.Helper()
	t.Parallel()
	for _, managers := range []int{1, 3} {
		for _, role := range []string{"worker", "manager"} {
			t.Run(fmt.Sprintf("%s with %d managers", role, managers), func(t *testing.T) {
				inBubble(t, func(t *testing.T, c *cluster) {
					s := &cloneStory{cluster: c, ms: c.managers(managers, &modelv1.ClusterSpec{CertExpiry: int64(24 * time.Hour)})}
					if s.original = s.ms[managers-1]; role == "worker" {
						s.original = c.workers(1, s.ms[0])[0]
					}
					leaderOf(c, s.ms).runOn("db", s.original)
					s.task = ids(s.ms[0].tasks("db", isRunning))
					image := s.original.image()
					time.Sleep(lease)
					s.clone = c.startClone(image)
					c.until(time.Minute, "the clone found", func() bool {
						s.checkOriginal()
						return strings.HasPrefix(s.status().GetTwinAddress(), s.clone.addr+":")
					})
					test(t, s)
				})
			})
		}
	}
}

func (s *cloneStory) node() *modelv1.Node { return s.ms[0].nodes()[s.original.name].GetNode() }

func (s *cloneStory) status() *modelv1.NodeStatus { return s.node().GetStatus() }

// checkOriginal checks that the original has its record and its task, and that the clone runs nothing.
func (s *cloneStory) checkOriginal() {
	s.t.Helper()
	if n := s.node(); n.GetDescription().GetAddress() != s.original.addr || n.GetStatus().GetRebootedAt() != 0 {
		s.t.Fatalf("the record of the node is %v, want that of the original", n)
	}
	if got := ids(s.ms[0].tasks("db", every)); !slices.Equal(got, s.task) || len(s.original.containers.Running()) == 0 {
		s.t.Fatalf("the tasks of db are %v, and the original runs %v; want %v", got, s.original.containers.Running(), s.task)
	}
	if tasks := s.clone.containers.Tasks(); len(tasks) > 0 || s.clone.leads() {
		s.t.Fatalf("the clone has the containers %v, and leads: %v; want neither", tasks, s.clone.leads())
	}
}

func (s *cloneStory) keepsOriginal(d time.Duration) {
	s.t.Helper()
	for began := time.Now(); time.Since(began) < d; time.Sleep(time.Second) {
		s.checkOriginal()
	}
}

// checkVote checks that the swarm works without one of the other managers, so that the vote of a manager's original counts.
func (s *cloneStory) checkVote() {
	s.t.Helper()
	if len(s.ms) > 1 {
		s.ms[1].kill()
		defer s.ms[1].start()
		time.Sleep(2 * lease)
	}
	s.ms[0].runOn("after", s.original)
}

func TestACloneCostsTheOriginalNoTaskAndNoVote(t *testing.T) {
	withClone(t, func(t *testing.T, s *cloneStory) {
		m := s.ms[0]
		s.keepsOriginal(lease)
		index := m.info().GetApplied()
		s.keepsOriginal(30 * time.Second)
		if n := m.info().GetApplied() - index; n > 5 {
			t.Errorf("%d log entries written in 30 s with a clone, want at most 5", n)
		}
		if _, message := s.clone.stateAndError(); !strings.Contains(message, "two machines") {
			t.Errorf("the clone reports %q, want that two machines use the identity", message)
		}
		checks := must(m.control().CheckSwarm(t.Context(), &controlv1.CheckSwarmRequest{})).GetChecks()
		found := checks[slices.IndexFunc(checks, func(c *controlv1.SwarmCheck) bool { return c.GetName() == "clones" })].GetWeaknesses()
		if len(found) != 1 || !strings.Contains(found[0].GetDetail(), s.clone.addr) {
			t.Errorf("the check of the swarm finds %v, want the clone at %s", found, s.clone.addr)
		}
		m.runOn("new", s.original)

		// The daemon of the clone has stored its new address, and each manager fails once, so that the leader changes.
		s.clone.kill()
		s.clone.start()
		for _, h := range s.ms {
			h.kill()
			time.Sleep(3 * time.Second)
			h.start()
			time.Sleep(lease)
			s.keepsOriginal(lease)
		}

		s.clone.kill()
		s.until(3*time.Minute, "the clone no longer reported", func() bool {
			time.Sleep(time.Second)
			return len(s.status().GetTwinBoot()) == 0 && s.status().GetMessage() == ""
		})
		s.checkVote()
	})
}

func TestACloneThatLeavesDoesNotRemoveTheOriginal(t *testing.T) {
	withClone(t, func(t *testing.T, s *cloneStory) {
		time.Sleep(lease) // until the clone has its refusal
		token := must(s.ms[0].control().GetJoinToken(t.Context(), &controlv1.GetJoinTokenRequest{Role: asWorker})).GetToken()
		if _, err := s.clone.local().Join(t.Context(), &localv1.JoinRequest{Token: token, Remotes: []string{s.ms[0].addr}}); err == nil || !strings.Contains(err.Error(), "is a clone") {
			t.Errorf("the clone joins without leaving first: %v, want a refusal", err)
		}
		if _, err := s.clone.control().ListNodes(t.Context(), &controlv1.ListNodesRequest{}); err == nil || !strings.Contains(err.Error(), "two machines") {
			t.Errorf("a command on the clone: %v, want that two machines use the identity", err)
		}
		if _, err := s.clone.local().Leave(t.Context(), &localv1.LeaveRequest{Force: true}); err != nil {
			t.Fatal(err)
		}
		s.keepsOriginal(lease)
		s.checkVote()
	})
}

func TestACloneDoesNotTakeOverWhileTheOriginalReboots(t *testing.T) {
	withClone(t, func(_ *testing.T, s *cloneStory) {
		s.original.powerOff()
		time.Sleep(time.Minute)
		s.original.boot()
		s.original.start()
		s.until(lease, "the service on the original again", func() bool { return len(s.original.containers.Running()) == 1 })
		if tasks := s.clone.containers.Tasks(); len(tasks) > 0 {
			s.t.Errorf("the clone has the containers %v, want none", tasks)
		}
	})
}

func TestACloneTakesOverIfTheOriginalStaysOff(t *testing.T) {
	withClone(t, func(_ *testing.T, s *cloneStory) {
		s.original.powerOff()
		time.Sleep(clusterspec.CloneWait - lease)
		s.until(time.Minute, "the service on the clone", func() bool { return len(s.clone.containers.Running()) == 1 })
	})
}

func TestACloneOfTheOnlyManagerStopsWhenItReachesTheOriginal(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		image := m.image()
		clone := c.host("clone")
		clone.shutdown()
		clone.loadState(image)
		c.net.split(m.addr, clone.addr, true)
		clone.start()
		c.until(time.Minute, "the clone leading", clone.leads)
		time.Sleep(time.Minute)
		clone.runOn("ahead", m) // its agent is now ahead of the original's log
		c.net.split(m.addr, clone.addr, false)
		c.until(time.Minute, "the clone found, and its manager stopped", func() bool {
			return strings.HasPrefix(m.nodes()[m.name].GetNode().GetStatus().GetTwinAddress(), clone.addr+":") && !clone.leads()
		})
	})
}

func TestTheOnlyManagerIsNoCloneIfItsPreviousAddressLeadsToItself(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		image := m.image()
		m.shutdown()
		moved := c.host("moved")
		moved.shutdown()
		moved.loadState(image)
		c.net.forward(m.addr, moved.addr)
		moved.start()
		time.Sleep(time.Minute)
		c.throughout(10*time.Minute, "the moved manager leading", moved.leads)
	})
}

func TestACloneWaitsForTheExclusiveLeaseOfTheOriginal(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(2, m)
		time.Sleep(time.Minute) // the leases of the time before this leader have ended
		images := map[*host]string{ws[0]: ws[0].image(), ws[1]: ws[1].image()}
		m.ready(3)
		original := m.runExclusive(ws)
		time.Sleep(lease)
		c.net.isolate(original.addr, true)
		clone := c.startClone(images[original])
		if took := c.successorAfterHeartbeat(m, time.Minute, append(ws, clone), original); took < exclusiveLease {
			t.Errorf("the successor started after %v, want at least %v", took, exclusiveLease)
		}
		c.until(lease, "the clone accepted", func() bool { return m.nodes()[original.name].GetNode().GetDescription().GetAddress() == clone.addr })
	})
}

func TestACloneDoesNotRenewTheCertificateOfTheOriginal(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, &modelv1.ClusterSpec{CertExpiry: int64(10 * time.Minute)})[0]
		w := c.workers(1, m)[0]
		clone := c.startClone(w.image())
		first := identityOf(t, w).Generation
		time.Sleep(4 * time.Minute)
		c.net.isolate(w.addr, true) // for the whole time in which nodes renew
		time.Sleep(4*time.Minute + 30*time.Second)
		c.net.isolate(w.addr, false)
		if g := identityOf(t, clone).Generation; g != first {
			t.Errorf("the clone has a certificate of generation %d, want %d", g, first)
		}
		c.until(time.Minute, "the original ready with a new certificate", func() bool { return m.state(w) == ready && identityOf(t, w).Generation > first })
	})
}

func TestAHostThatRebootsWithANewAddressReturns(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		managers        int
		worker, orderly bool
		most            time.Duration
	}{
		"a worker after a shutdown":        {1, true, true, 2 * time.Second},
		"a worker after a power failure":   {1, true, false, lease + 2*time.Second},
		"the only manager":                 {1, false, false, 5 * time.Second},
		"one of three after a shutdown":    {3, false, true, 5 * time.Second},
		"one of three after power failure": {3, false, false, lease + 3*time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(tt.managers, nil)
				h := ms[tt.managers-1]
				if tt.worker {
					h = c.workers(1, ms[0])[0]
				}
				ms[0].runOn("db", h)
				if tt.orderly {
					h.powerOff()
				} else {
					h.kill()
					h.containers.Reboot()
				}
				h.addr = "10.0.0.99"
				h.boot()
				h.start()
				c.until(tt.most, "the node ready at its new address", func() bool {
					n := ms[0].nodesIfManager()[h.name].GetNode()
					return n.GetStatus().GetState() == ready && n.GetDescription().GetAddress() == h.addr
				})
				c.until(lease, "the service running again", func() bool { return len(h.containers.Running()) == 1 })
				if !tt.worker && tt.managers == 1 {
					time.Sleep(clusterspec.CloneWait + lease) // it asks for an original during that time
				}
				if _, err := os.Stat(filepath.Join(h.disk, "state", "unconfirmed.json")); err == nil {
					t.Error("the node still suspects that it is a clone")
				}
			})
		})
	}
}

func TestAWorkerThatReturnsToASnapshotRunsItsServicesAgain(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		w := c.workers(1, m)[0]
		image := w.image()
		m.ready(2)
		m.createSecret("data")
		m.runKeyed("db", 1)
		m.mustRun("plain", 1)
		lost := ids(m.tasks("plain", isRunning))
		w.kill()
		w.await()
		w.loadState(image)
		w.containers = exectest.NewHost()
		w.boot()
		w.start()
		c.until(lease, "new tasks of both services running", func() bool {
			plain := ids(m.tasks("plain", isRunning))
			return m.countWith("db", "data") == 1 && len(plain) == 1 && plain[0] != lost[0]
		})
	})
}

func TestHostRestoredFromOldImageNeedsApproval(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, &modelv1.ClusterSpec{CertExpiry: int64(10 * time.Minute)})[0]
		w := c.workers(1, m)[0]
		m.ready(2)
		w.shutdown()
		image := w.saveState()
		w.start()
		time.Sleep(20 * time.Minute)
		if g := identityOf(t, w).Generation; g < 3 {
			t.Fatalf("generation %d, want two renewals", g)
		}
		w.shutdown()
		w.loadState(image)
		w.boot()
		w.start()
		c.until(time.Minute, "the reason reported by the node", func() bool {
			_, message := w.stateAndError()
			return strings.Contains(message, "waits for an operator to accept it")
		})
		if n := m.pending(); n != 1 {
			t.Errorf("%d nodes wait for approval, want 1", n)
		}
		if reason := m.nodes()[w.name].GetNode().GetWait().GetReason(); !strings.Contains(reason, "restored from an older image") {
			t.Errorf("the reason is %q, want that the host was restored from an older image", reason)
		}
		if _, err := m.control().AcceptNode(t.Context(), &controlv1.AcceptNodeRequest{RequestId: requestID(), Ref: w.id.String()}); err != nil {
			t.Fatal(err)
		}
		c.until(time.Minute, "the node ready again", func() bool { return m.state(w) == ready })
		if who := identityOf(t, w); who.Node != w.id {
			t.Errorf("the node has id %s, want %s", who.Node, w.id)
		}
	})
}
