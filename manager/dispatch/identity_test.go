package dispatch

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/clusterspec"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// claimOf returns the message of another boot of node 1.
func claimOf(boot string, otherAddress bool) livenessReport {
	return livenessReport{node: nodeN(1), boot: []byte(boot), session: 50, address: "10.0.0.2:9", opening: true, otherAddress: otherAddress}
}

// sendFor handles the messages with each tick of d. It fails if a claim among them counts.
func sendFor(t *testing.T, l *leases, d time.Duration, messages ...livenessReport) {
	t.Helper()
	for range ticks(d) {
		l.tick(epoch)
		for _, r := range messages {
			if counts, want := l.handle(r, epoch), string(r.boot) == "boot-1"; counts != want {
				t.Fatalf("the message of %s counts: %v, want %v", r.boot, counts, want)
			}
		}
	}
}

// timeToAccept repeats a claim while the holder is silent, and returns after which time it counts.
func timeToAccept(l *leases, r livenessReport) (elapsed time.Duration) {
	for ; !l.handle(r, epoch) && elapsed < time.Hour; elapsed += leaseTick {
		l.tick(epoch)
	}
	return elapsed
}

func nextLeaderOf(l *leases) *leases {
	next := newLeases(10*time.Second, true)
	next.add(nodeN(1), l.nodes[nodeN(1)].status)
	return next
}

func TestTheMachineThatAnswersKeepsItsIdentity(t *testing.T) {
	t.Parallel()
	for name, clone := range map[string]livenessReport{
		"at another address":   claimOf("boot-2", true),
		"at the same address":  claimOf("boot-2", false),
		"with a lower counter": {node: nodeN(1), boot: []byte("boot-2"), session: 1, address: "10.0.0.2:9", opening: true, otherAddress: true},
	} {
		l := leasesOf(1)
		sendFor(t, l, time.Minute, heartbeatOf(1, 7), clone, claimOf("boot-3", true))
		s := l.nodes[nodeN(1)].status
		if s.GetState() != ready || s.GetRebootedAt() != 0 || string(s.GetTwinBoot()) != "boot-2" || s.GetTwinAddress() != "10.0.0.2:9" {
			t.Errorf("a clone %s: status %v, want READY without a reboot, and boot-2 as the clone", name, s)
		}
		if m := s.GetMessage(); !strings.Contains(m, "10.0.0.1 (boot 626f6f74) keeps") || !strings.Contains(m, "10.0.0.2 (boot 626f6f74) is refused") {
			t.Errorf("a clone %s: message %q, want both machines", name, m)
		}
		clone.ended, clone.farewell = true, modelv1.Farewell_FAREWELL_LEAVING
		if l.handle(clone, epoch) || l.stateOf(1) != ready {
			t.Errorf("a clone %s has left: state %v, want READY", name, l.stateOf(1))
		}
	}
}

func TestAnotherBootWaitsOnlyWhileTheHolderMayAnswer(t *testing.T) {
	t.Parallel()
	const lease = 10 * time.Second
	end := func(farewell modelv1.Farewell) func(*leases) *leases {
		return func(l *leases) *leases {
			r := heartbeatOf(1, 7)
			r.ended, r.farewell = true, farewell
			l.handle(r, epoch)
			return l
		}
	}
	silent := func(l *leases) *leases { return l }
	onlyOpened := func(l *leases) *leases {
		r := heartbeatOf(1, 8)
		r.opening = true
		l.handle(r, epoch)
		return l
	}
	known := func(l *leases) *leases {
		sendFor(t, l, lease, heartbeatOf(1, 7), claimOf("boot-2", true))
		return l
	}
	leader, renewed := claimOf("boot-2", true), claimOf("boot-2", true)
	leader.fromLeader, renewed.certGeneration = true, 2
	for name, tt := range map[string]struct {
		before func(*leases) *leases
		claim  livenessReport
		want   time.Duration
	}{
		"the same address after a broken session": {end(0), claimOf("boot-2", false), 0},
		"the same address with an open session":   {silent, claimOf("boot-2", false), lease/2 + leaseTick},
		"the same address at a new leader":        {nextLeaderOf, claimOf("boot-2", false), 0},
		"a new address after a shutdown":          {end(modelv1.Farewell_FAREWELL_HOST_DOWN), claimOf("boot-2", true), 0},
		"a new address after a broken session":    {end(0), claimOf("boot-2", true), lease},
		"a new address after a stopped daemon":    {end(modelv1.Farewell_FAREWELL_RESTARTING), claimOf("boot-2", true), restartGrace},
		"the same address after a stopped daemon": {end(modelv1.Farewell_FAREWELL_RESTARTING), claimOf("boot-2", false), 0},
		"a new address at a new leader":           {nextLeaderOf, claimOf("boot-2", true), lease},
		"after a boot without a heartbeat":        {onlyOpened, claimOf("boot-2", true), lease},
		"the machine of the leader":               {nextLeaderOf, leader, 0},
		"a known clone":                           {known, claimOf("boot-2", true), clusterspec.CloneWait},
		"a known clone at a new leader":           {func(l *leases) *leases { return nextLeaderOf(known(l)) }, claimOf("boot-2", false), clusterspec.CloneWait},
		"a known clone after its reboot":          {known, claimOf("boot-3", true), clusterspec.CloneWait},
		"a known clone with a newer certificate":  {known, renewed, lease},
	} {
		l := leasesOf(1)
		l.handle(heartbeatOf(1, 7), epoch)
		l = tt.before(l)
		got := timeToAccept(l, tt.claim)
		if s := l.nodes[nodeN(1)].status; got != tt.want || s.GetRebootedAt() == 0 || len(s.GetTwinBoot()) > 0 {
			t.Errorf("%s: accepted after %v with the status %v; want after %v, as a reboot and without a clone", name, got, s, tt.want)
		}
	}
}

func TestAClaimIsFromAnotherAddressOnlyIfThatIsKnown(t *testing.T) {
	t.Parallel()
	described := func(address string) *modelv1.NodeDescription { return &modelv1.NodeDescription{Address: address} }
	for name, tt := range map[string]struct {
		description *modelv1.NodeDescription
		observed    string
		want        bool
	}{
		"the same addresses":               {described("192.0.2.1"), "10.0.0.1:2", false},
		"no description yet":               {nil, "10.0.0.1:2", false},
		"at the manager of its own host":   {described("192.0.2.1"), "127.0.0.1:2", false},
		"another advertised address":       {described("192.0.2.2"), "10.0.0.1:2", true},
		"another observed address":         {described("192.0.2.1"), "10.0.0.2:2", true},
		"another one, without description": {nil, "10.0.0.2:2", true},
	} {
		agg := newAggregator(Config{Store: newReplica(t).Store, Raft: &fakeRaft{}})
		agg.leases.nodes[nodeN(2)] = &lease{
			status: &modelv1.NodeStatus{Boot: []byte("boot-1"), ObservedAddress: "10.0.0.1:1"}, description: described("192.0.2.1"),
		}
		r := livenessReport{boot: []byte("boot-2"), address: tt.observed}
		if agg.describeClaim(nodeN(2), &dispatchv1.Liveness{Description: tt.description}, &r); r.otherAddress != tt.want {
			t.Errorf("%s: another address = %v, want %v", name, r.otherAddress, tt.want)
		}
	}
}

func TestANodeIsNotDownWhileItsNextBootWaits(t *testing.T) {
	t.Parallel()
	l := leasesOf(1)
	l.handle(heartbeatOf(1, 7), epoch)
	for name, l := range map[string]*leases{"the first leader": l, "the next": nextLeaderOf(l)} {
		for !l.handle(claimOf("boot-2", true), epoch) {
			if l.tick(epoch); l.stateOf(1) == down {
				t.Fatalf("%s: the node is DOWN after %d ticks, while its claim waits", name, l.tickCount)
			}
		}
	}
}

func TestAKnownCloneOrAnAbandonedClaimDoesNotKeepANodeAlive(t *testing.T) {
	t.Parallel()
	const lease = 10 * time.Second
	l := leasesOf(1)
	sendFor(t, l, lease, heartbeatOf(1, 7), claimOf("boot-2", true))
	if sendFor(t, l, lease, claimOf("boot-2", true)); l.stateOf(1) != down {
		t.Errorf("state after a lease with only a clone = %v, want DOWN", l.stateOf(1))
	}
	l = leasesOf(1)
	l.handle(heartbeatOf(1, 7), epoch)
	sendFor(t, l, lease-time.Second, claimOf("boot-2", true))
	if sendFor(t, l, lease/2); l.stateOf(1) != down {
		t.Errorf("state half a lease after the last claim = %v, want DOWN", l.stateOf(1))
	}
}

func TestALateHeartbeatDoesNotMakeARebootedHostAClone(t *testing.T) {
	t.Parallel()
	l := leasesOf(1)
	sendFor(t, l, 2*time.Second, heartbeatOf(1, 7), claimOf("boot-2", true))
	if got := timeToAccept(l, claimOf("boot-2", true)); got != 10*time.Second {
		t.Errorf("accepted after %v, want a lease", got)
	}
}

func TestTheStatusNamesTheNextBootOfAClone(t *testing.T) {
	t.Parallel()
	l := leasesOf(1)
	for _, boot := range []string{"boot-2", "boot-3"} {
		sendFor(t, l, 6*time.Second, heartbeatOf(1, 7), claimOf(boot, true))
		if got := l.nodes[nodeN(1)].status.GetTwinBoot(); string(got) != boot {
			t.Errorf("the clone is %q, want %q", got, boot)
		}
	}
}

func TestACloneThatIsGoneIsForgotten(t *testing.T) {
	t.Parallel()
	l := leasesOf(1)
	sendFor(t, l, 5*time.Minute, heartbeatOf(1, 7), claimOf("boot-2", true))
	for name, l := range map[string]*leases{"the first leader": l, "the next": nextLeaderOf(l)} {
		sendFor(t, l, time.Minute, heartbeatOf(1, 7))
		if len(l.nodes[nodeN(1)].status.GetTwinBoot()) == 0 {
			t.Errorf("%s: the clone was forgotten after 1 minute, want 2", name)
		}
		sendFor(t, l, 2*time.Minute, heartbeatOf(1, 7))
		if s := l.nodes[nodeN(1)].status; len(s.GetTwinBoot()) > 0 || s.GetTwinAddress() != "" || s.GetMessage() != "" {
			t.Errorf("%s: status after 3 minutes = %v, want no clone", name, s)
		}
	}
}

func TestTheRecordDescribesTheMachineThatHasTheIdentity(t *testing.T) {
	t.Parallel()
	r := newReplica(t)
	agg := newAggregator(Config{Store: r.Store, Raft: &fakeRaft{}})
	c, err := agg.connect(nodeN(1))
	if err != nil {
		t.Fatal(err)
	}
	send := func(machine string, heartbeat uint64) string {
		t.Helper()
		l := &dispatchv1.Liveness{Node: nodeN(2).Bytes(), Boot: []byte(machine), Session: 1, Heartbeat: heartbeat,
			Description: &modelv1.NodeDescription{Address: machine}}
		if err := agg.handle(c, &dispatchv1.RelayRequest{Liveness: []*dispatchv1.Liveness{l}}); err != nil {
			t.Fatal(err)
		}
		if ops := agg.nodeStatusOps(); len(ops) > 0 {
			r.do(ops...)
		}
		return r.Snapshot().Node(nodeN(2)).GetDescription().GetAddress()
	}
	send("10.0.0.1", 1)
	if got := send("10.0.0.2", 1); got != "10.0.0.1" {
		t.Errorf("address after a refused claim = %s, want 10.0.0.1", got)
	}
	agg.leases.tickN(agg.leases.leaseTicks, epoch)
	if got := send("10.0.0.2", 2); got != "10.0.0.2" {
		t.Errorf("address after an accepted claim = %s, want 10.0.0.2", got)
	}
}

func TestACloneGetsNothingAndReportsNothingAtAnyManager(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, leader, follower *manager) {
		r.service()
		task := r.task(10, 1)
		original := leader.open(ctx, t, 1, opening(1))
		original.until("a confirmed heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == 1 })
		var clones []*agent
		for _, at := range []*manager{leader, follower} {
			req := opening(2)
			req.Open.Hello.Boot = []byte("clone")
			if at == follower { // this clone has run a manager of its own
				req.Open.History, req.Open.Index = r.Snapshot().Cluster().GetHistory(), 1_000_000
			}
			req.Reports = &dispatchv1.Reports{Sequence: 1, Reports: []*dispatchv1.TaskReport{{Task: task.GetId(), Status: &modelv1.TaskStatus{State: modelv1.TaskState_TASK_STATE_FAILED}}}}
			clones = append(clones, at.open(ctx, t, 1, req))
		}
		for beat := uint64(2); beat < 6; beat++ {
			time.Sleep(2 * time.Second)
			if err := original.Send(&dispatchv1.SessionRequest{Heartbeat: beat}); err != nil {
				t.Fatal(err)
			}
			original.until("the next confirmation", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == beat })
		}
		for _, clone := range clones {
			if first := clone.until("a message", func(*dispatchv1.SessionResponse) bool { return true }); first.GetEnd().GetReason() != dispatchv1.SessionEnd_REASON_CLONE || first.GetAssignments() != nil {
				t.Errorf("the first message to the clone is %v, want only its refusal", first)
			}
		}
		synctest.Wait()
		if r.Snapshot().Task(nodeN(10)).Terminal() {
			t.Error("the report of the clone has ended the task")
		}
	})
}

func TestASessionEndsWhenAnotherMachineGetsTheIdentity(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, _ *replica, leader, follower *manager) {
		silent := follower.open(ctx, t, 1, opening(1))
		silent.until("a confirmed heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == 1 })
		req := opening(2)
		req.Open.Hello.Boot = []byte("next")
		leader.open(ctx, t, 1, req).until("assignments", func(m *dispatchv1.SessionResponse) bool { return m.GetAssignments() != nil })
		silent.until("the end", func(m *dispatchv1.SessionResponse) bool { return m.GetEnd().GetMessage() == otherBootMessage })
	})
}
