package dispatch

import (
	"context"
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestManySessionsGetALongerHeartbeatPeriod also checks that the normal heartbeat period returns
// when there are fewer sessions.
func TestManySessionsGetALongerHeartbeatPeriod(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, leader, _ *manager) {
		a := leader.open(ctx, t, 1, opening(1))
		beat := uint64(1)
		heartbeat := func(what string, period, lease time.Duration) {
			t.Helper()
			beat++
			if err := a.Send(&dispatchv1.SessionRequest{Heartbeat: beat}); err != nil {
				t.Fatal(err)
			}
			a.until(what, func(m *dispatchv1.SessionResponse) bool {
				params := m.GetParameters()
				return params.GetHeartbeatPeriod() == int64(period) && params.GetLease() == int64(lease)
			})
		}
		a.until("session parameters", func(m *dispatchv1.SessionResponse) bool {
			return m.GetParameters().GetHeartbeatPeriod() == int64(2*time.Second)
		})
		others := make([]*session, slowHeartbeatAt)
		for i := range others {
			others[i] = &session{node: id.ID{0: 9}, counter: 1, wake: make(chan struct{}, 1)}
			binary.BigEndian.PutUint32(others[i].node[12:], uint32(i))
			leader.sessions.begin(others[i])
		}
		heartbeat("the heartbeat period for many sessions", 10*time.Second/3, 10*time.Second)
		c := proto.CloneOf(r.Snapshot().Cluster())
		c.Spec = &modelv1.ClusterSpec{Lease: int64(30 * time.Second), HeartbeatPeriod: int64(6 * time.Second)}
		r.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
		heartbeat("the heartbeat period for many sessions and a longer lease", 10*time.Second, 30*time.Second)
		for _, s := range others[:slowHeartbeatAt-normalHeartbeatAt] {
			leader.sessions.finish(s, time.Now())
		}
		if !leader.sessions.slowHeartbeats.Load() {
			t.Error("the heartbeat period returned to normal too early")
		}
		for _, s := range others[slowHeartbeatAt-normalHeartbeatAt:] {
			leader.sessions.finish(s, time.Now())
		}
		heartbeat("the configured heartbeat period", 6*time.Second, 30*time.Second)
	})
}

// TestDesiredStateNamesTheRaftMember checks that a new raft member id alone causes a message.
func TestDesiredStateNamesTheRaftMember(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		a := follower.open(ctx, t, 1, opening(1))
		a.until("the first assignments", func(m *dispatchv1.SessionResponse) bool { return m.GetAssignments() != nil })
		r.do(&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{RaftId: 7, Node: nodeN(1).Bytes(), Address: "10.0.0.1:2377"}}})
		a.until("a desired state that names its member", func(m *dispatchv1.SessionResponse) bool { return m.GetDesired().GetMember() == 7 })
	})
}

// TestAnAcknowledgementIsSentWithTheNextResponse also checks that the acknowledgement is sent
// alone if there is no other message.
func TestAnAcknowledgementIsSentWithTheNextResponse(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		r.service()
		r.task(10, 1)
		a := follower.open(ctx, t, 1, opening(1))
		a.until("the response to the first message", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == 1 })
		report := func(sequence, beat uint64, state modelv1.TaskState) (*dispatchv1.SessionResponse, time.Duration) {
			t.Helper()
			began := time.Now()
			for _, req := range []*dispatchv1.SessionRequest{
				{Reports: &dispatchv1.Reports{Sequence: sequence, Reports: []*dispatchv1.TaskReport{
					{Task: nodeN(10).Bytes(), Status: &modelv1.TaskStatus{State: state}}}}},
				{Heartbeat: beat},
			} {
				synctest.Wait()
				if req.GetReports() == nil && req.GetHeartbeat() == 0 {
					continue
				}
				if err := a.Send(req); err != nil {
					t.Fatal(err)
				}
			}
			m := a.until("the acknowledgement", func(m *dispatchv1.SessionResponse) bool { return m.GetReports() == sequence })
			return m, time.Since(began)
		}
		if m, took := report(1, 2, modelv1.TaskState_TASK_STATE_PREPARING); m.GetHeartbeat() != 2 || took >= ackDelay {
			t.Errorf("after %v the acknowledgement is in %v, want it in the response to the heartbeat", took, m)
		}
		if m, took := report(2, 0, modelv1.TaskState_TASK_STATE_RUNNING); m.GetHeartbeat() != 0 || took > ackDelay+time.Second {
			t.Errorf("without a heartbeat the acknowledgement took %v, want %v", took, ackDelay)
		}
	})
}
