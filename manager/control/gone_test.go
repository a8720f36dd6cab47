package control

import (
	"context"
	"crypto/sha256"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// editNodeRecord changes the stored record of node n.
func (w *world) editNodeRecord(n byte, change func(*modelv1.Node)) {
	w.Helper()
	record := proto.CloneOf(w.snapshot().Node(num(n)))
	change(record)
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: record}})
}

// goneWorld returns a swarm whose leader removes gone nodes. Node 4 is down, and has a gone_after of one hour.
func goneWorld(t *testing.T) *world {
	t.Helper()
	w := newWorld(t, 2)
	w.Node(4, worker)
	w.editNodeRecord(4, func(n *modelv1.Node) { n.GoneAfter = int64(time.Hour) })
	w.MarkDown(4, 1) // in 1970
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = RemoveGoneNodes(ctx, w.DB, slog.New(slog.DiscardHandler)) })
	t.Cleanup(func() { stop(); running.Wait() })
	return w
}

// hasNodeAfter lets the time pass, and reports whether node n exists then.
func (w *world) hasNodeAfter(d time.Duration, n byte) bool {
	time.Sleep(d)
	synctest.Wait()
	return w.snapshot().Node(num(n)) != nil
}

func TestOnlyTheTimeThatTheLeaderCountsRemovesAGoneNode(t *testing.T) {
	t.Parallel()
	for name, between := range map[string]func(w *world){
		"the record says that the node is down since 1970": func(*world) {},
		"log time jumps ahead": func(w *world) {
			w.Raft.Advance(1000 * time.Hour)
			w.Node(5, worker)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := goneWorld(t)
			time.Sleep(time.Minute)
			between(w)
			if !w.hasNodeAfter(59*time.Minute, 4) {
				t.Errorf("%s: the node was removed within an hour", name)
			}
			if w.hasNodeAfter(2*gonePause, 4) {
				t.Errorf("%s: the node is still there after an hour", name)
			}
		})
	}
}

func TestANodeThatReturnsBetweenTwoChecksGetsItsWholeTimeAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := goneWorld(t)
		time.Sleep(59*time.Minute + time.Second)
		w.MarkDown(4, 2)
		if !w.hasNodeAfter(time.Hour, 4) || w.hasNodeAfter(2*gonePause, 4) {
			t.Error("want the removal one hour after the second loss")
		}
	})
}

func TestTheLeaderKeepsGoneNodesThatTheSwarmNeeds(t *testing.T) {
	t.Parallel()
	member := func(kind modelv1.MemberKind) func(w *world) {
		return func(w *world) {
			w.Do(&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{RaftId: 4, Node: num(4).Bytes(), Kind: kind, Voter: true}}})
		}
	}
	for name, change := range map[string]func(w *world){
		"it joined with another token": func(w *world) { w.editNodeRecord(4, func(n *modelv1.Node) { n.GoneAfter = 0 }) },
		"it is being promoted":         func(w *world) { w.editNodeRecord(4, func(n *modelv1.Node) { n.Spec.Role = manager }) },
		"it is a manager":              member(modelv1.MemberKind_MEMBER_KIND_FULL),
		"it is the witness":            member(modelv1.MemberKind_MEMBER_KIND_WITNESS),
		"it becomes the witness":       func(w *world) { w.editNodeRecord(4, func(n *modelv1.Node) { n.Spec.Witness = true }) },
		"it has a pinned volume": func(w *world) {
			w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: num(90).Bytes(), Name: "db", Node: num(4).Bytes()}}})
		},
		"it is not down": func(w *world) {
			w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
				Node: num(4).Bytes(), Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_UNKNOWN, LostSince: 1},
			}}})
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := goneWorld(t)
			change(w)
			before := w.snapshot().Index()
			if !w.hasNodeAfter(3*time.Hour, 4) || w.snapshot().Index() != before {
				t.Errorf("%s: the leader removed the node, or tried to", name)
			}
		})
	}
}

func TestANodeThatNeedsAnOperatorIsGoneAfterADay(t *testing.T) {
	t.Parallel()
	asks := func(verdict modelv1.RenewalWait_Verdict) func(*world) {
		return func(w *world) {
			w.editNodeRecord(4, func(n *modelv1.Node) { n.Wait = &modelv1.RenewalWait{Verdict: verdict} })
		}
	}
	for _, tt := range []struct {
		name   string
		change func(*world)
		want   time.Duration
	}{
		{"the swarm was restored", func(w *world) { w.Restore() }, 24 * time.Hour},
		{"it has returned after a restore", func(w *world) {
			w.Restore()
			w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
				Node: num(4).Bytes(), Description: &modelv1.NodeDescription{Hostname: "dev04"},
			}}})
			w.MarkDown(4, 2)
		}, time.Hour},
		{"it waits for approval", asks(modelv1.RenewalWait_VERDICT_UNSPECIFIED), 24 * time.Hour},
		{"it was rejected", asks(modelv1.RenewalWait_VERDICT_REJECTED), time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := goneWorld(t)
			tt.change(w)
			if !w.hasNodeAfter(tt.want, 4) || w.hasNodeAfter(2*gonePause, 4) {
				t.Errorf("%s: want the removal after %v", tt.name, tt.want)
			}
		})
	}
}

func TestGoneAfterNeedsAWorkerAndAMinute(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	create := func(role modelv1.Role, after time.Duration) (*controlv1.CreateTokenResponse, error) {
		hash := sha256.Sum256(newRequestID())
		return w.CreateToken(w.Ctx(), &controlv1.CreateTokenRequest{RequestId: newRequestID(), SecretHash: hash[:], Role: role, GoneAfter: int64(after)})
	}
	_, err := create(manager, time.Hour)
	w.WantRefusal(err, errdefs.IsInvalidArgument, "only for workers", "")
	for _, short := range []time.Duration{59 * time.Second, -time.Hour} {
		_, err = create(worker, short)
		w.WantRefusal(err, errdefs.IsInvalidArgument, "at least 1m0s", "")
	}
	if resp, err := create(worker, time.Hour); err != nil || resp.GetToken().GetGoneAfter() != int64(time.Hour) {
		t.Errorf("got %v, %v; want a token with one hour", resp, err)
	}
}
