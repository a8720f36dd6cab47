package dispatch

import (
	"cmp"
	"log/slog"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/phrase"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

func TestANodeBelowTheFloorIsNotDownUntilItIsUpgraded(t *testing.T) {
	t.Parallel()
	at := func(level uint32) *modelv1.Node {
		return &modelv1.Node{Status: &modelv1.NodeStatus{State: ready}, Description: &modelv1.NodeDescription{Version: "v", FeatureLevel: level}}
	}
	l := newLeases(10*time.Second, false)
	l.track(nodeN(1), at(featurelevel.Floor-1))
	l.track(nodeN(2), at(featurelevel.Floor))
	l.track(nodeN(3), &modelv1.Node{}) // it has never connected
	l.tickN(ticks(time.Hour), epoch)
	if s := l.nodes[nodeN(1)].status; s.GetState() != unknown || s.GetLostSince() == 0 || phrase.IsProbablyLost(s.GetMessage()) {
		t.Errorf("the node below the floor has the status %v, want UNKNOWN without prepared replacements", s)
	}
	if l.stateOf(2) != down || l.stateOf(3) != down {
		t.Errorf("the other nodes are %v and %v, want DOWN", l.stateOf(2), l.stateOf(3))
	}

	if !l.handle(heartbeatOf(1, 1), epoch) || l.stateOf(1) != ready {
		t.Fatalf("the upgraded node is %v, want READY", l.stateOf(1))
	}
	l.track(nodeN(1), at(featurelevel.Floor))
	if l.tickN(ticks(10*time.Second), epoch); l.stateOf(1) != down {
		t.Errorf("the upgraded node is %v after a silent lease, want DOWN", l.stateOf(1))
	}
}

func TestTheLeaderStoresTheVersionOfANodeThatHasGoneBack(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		level      uint32
		hasSession bool
		want       string
	}{
		"below the floor":            {featurelevel.Floor - 1, false, "v0.3.0"},
		"a late report or a clone":   {featurelevel.Floor - 1, true, ""},
		"refused for another reason": {featurelevel.Floor, false, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, node := newReplica(t), nodeN(1)
			r.do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
				Node: node.Bytes(), Status: &modelv1.NodeStatus{State: ready},
				Description: &modelv1.NodeDescription{Hostname: "w1", Version: "v0.5.0", FeatureLevel: featurelevel.Seventh},
			}}})
			agg := newAggregator(Config{Store: r.Store, Raft: &fakeRaft{self: true}, Log: slog.New(slog.DiscardHandler)})
			conn, err := agg.connect(nodeN(2))
			if err != nil {
				t.Fatal(err)
			}
			follower := newSessions()
			follower.reportRefused(node, &rpcv1.Hello{Version: "v0.3.0", FeatureLevel: tt.level})
			req := cmp.Or(follower.nextReport(epoch), &dispatchv1.RelayRequest{})
			if tt.hasSession {
				req.Liveness = []*dispatchv1.Liveness{{Node: node.Bytes(), Boot: []byte("boot"), Session: 1, Heartbeat: 2}}
			}
			if err := agg.handle(conn, req); err != nil {
				t.Fatal(err)
			}
			got := agg.descriptions[node]
			if got.GetVersion() != tt.want || got != nil && (got.GetHostname() != "w1" || got.GetFeatureLevel() != tt.level) {
				t.Errorf("the leader writes %v, want the version %q", got, tt.want)
			}
			if again := follower.nextReport(epoch); again != nil {
				t.Errorf("the follower repeats %v", again)
			}
		})
	}
}
