package dispatch

import (
	"bytes"
	"context"
	"crypto/sha256"
	"maps"
	"slices"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestCredentialsAreSentOnlyForTasksThatNeedAnImage(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, leader, follower *manager) {
		private := func(password string) {
			svc := &modelv1.Service{Id: nodeN(50).Bytes(), Spec: &modelv1.ServiceSpec{Name: "ping"}, Current: 1, Target: 1, LastRevision: 1}
			for _, registry := range []string{"elsewhere.test", "r.test"} {
				svc.RegistryAuths = append(svc.RegistryAuths, &modelv1.RegistryAuth{Registry: registry, Username: "bee", Password: []byte(password)})
			}
			r.do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
		}
		private("honey")
		r.do(&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{
			Service: nodeN(50).Bytes(), Number: 1, Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "r.test/app:1"}},
		}}})
		becomes := func(n byte, state modelv1.TaskState) {
			r.do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
				Task: nodeN(n).Bytes(), Node: nodeN(1).Bytes(), Status: &modelv1.TaskStatus{State: state},
			}}})
		}
		a := leader.open(ctx, t, 1, opening(1))
		auths := func(a *agent) (out []string) {
			t.Helper()
			m := a.until("assignments", func(m *dispatchv1.SessionResponse) bool { return m.GetAssignments() != nil }).GetAssignments()
			for _, tpl := range m.GetTemplates() {
				if auth := tpl.GetRegistryAuth(); auth != nil {
					out = append(out, auth.GetRegistry()+"="+string(auth.GetPassword()))
				} else {
					out = append(out, "none")
				}
			}
			return out
		}
		want := func(what string, got []string, want ...string) {
			t.Helper()
			if !slices.Equal(got, want) {
				t.Errorf("%s: sent %q, want %q", what, got, want)
			}
		}
		want("no task", auths(a))
		r.task(10, 1)
		want("the first task", auths(a), "r.test=honey")
		r.task(11, 1)
		want("another task", auths(a))
		private("wax")
		r.task(12, 1)
		want("another task, after the credentials changed", auths(a), "r.test=wax")
		other := follower.open(ctx, t, 3, opening(1))
		want("a node without a task", auths(other))
		for n := range byte(3) {
			becomes(10+n, modelv1.TaskState_TASK_STATE_RUNNING)
		}
		a.drop()
		synctest.Wait()
		a = follower.open(ctx, t, 1, opening(2))
		want("all tasks run", auths(a), "none")
		a.drop()
		r.task(13, 1)
		a = follower.open(ctx, t, 1, opening(3))
		want("one of four tasks needs an image", auths(a), "r.test=wax")
		a.drop()
		becomes(13, modelv1.TaskState_TASK_STATE_READY)
		a = follower.open(ctx, t, 1, opening(4))
		want("it is ready, so it can be without a container", auths(a), "r.test=wax")
		a.drop()
		becomes(13, modelv1.TaskState_TASK_STATE_STARTING)
		a = follower.open(ctx, t, 1, opening(5))
		want("it starts", auths(a), "none")
	})
}

// TestDesiredStateNamesRootsAndIssuer checks that a node always receives
// the trusted roots, and the signing root only while a rotation requires renewals. It
// also checks the recorded certificate generation of the session.
func TestDesiredStateNamesRootsAndIssuer(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, leader, _ *manager) {
		put := func(root *modelv1.RootCA) {
			c := proto.CloneOf(r.Snapshot().Cluster())
			c.Root = root
			r.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
		}
		rotation := func(phase modelv1.RootPhase) *modelv1.RootRotation {
			return &modelv1.RootRotation{Phase: phase, Spread: 7}
		}
		a := leader.open(ctx, t, 1, opening(1))
		desired := func(trust uint64) *dispatchv1.DesiredNodeState {
			t.Helper()
			return a.until("a desired state", func(m *dispatchv1.SessionResponse) bool {
				return m.GetDesired().GetTrust() == trust && m.GetDesired() != nil
			}).GetDesired()
		}
		desired(0)
		put(&modelv1.RootCA{Certificates: [][]byte{[]byte("a"), []byte("b")}, Trust: 1, Rotation: rotation(modelv1.RootPhase_ROOT_PHASE_TRUST)})
		if w := desired(1); len(w.GetRoots()) != 2 || len(w.GetIssuer()) != 0 {
			t.Errorf("before the next root signs: %v", w)
		}
		put(&modelv1.RootCA{Certificates: [][]byte{[]byte("b"), []byte("a")}, Trust: 2, Rotation: rotation(modelv1.RootPhase_ROOT_PHASE_RENEW)})
		want := sha256.Sum256([]byte("b"))
		if w := desired(2); !bytes.Equal(w.GetIssuer(), want[:]) || w.GetSpread() != 7 || !bytes.Equal(w.GetHistory(), r.Snapshot().Cluster().GetHistory()) {
			t.Errorf("after the next root signs: %v", w)
		}
		put(&modelv1.RootCA{Certificates: [][]byte{[]byte("b")}, Trust: 3})
		if w := desired(3); len(w.GetRoots()) != 1 || len(w.GetIssuer()) != 0 {
			t.Errorf("after the rotation: %v", w)
		}
	})
}

// TestDesiredStateRequestsAMissingCertificate uses a record with a certificate that the
// node did not receive, because it was killed before.
func TestDesiredStateRequestsAMissingCertificate(t *testing.T) {
	t.Parallel()
	const worker, manager = modelv1.Role_ROLE_WORKER, modelv1.Role_ROLE_MANAGER
	r := newReplica(t)
	n := &modelv1.Node{
		Id: nodeN(1).Bytes(), Spec: &modelv1.NodeSpec{Role: worker},
		Current:  &modelv1.Certificate{Generation: 9, Role: worker},
		Previous: &modelv1.Certificate{Generation: 8, Role: manager},
	}
	r.do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: n}})
	for shown, want := range map[uint64]bool{9: false, 8: true, 7: true, 0: false} {
		if got := desiredState(r.Snapshot(), nodeN(1), shown).GetRenew(); got != want {
			t.Errorf("session with generation %d of %d: renew = %v, want %v", shown, n.GetCurrent().GetGeneration(), got, want)
		}
	}
}

// TestATaskEndsOnlyOnce: an agent that has lost its journal must neither start the container again nor change the
// recorded end.
func TestATaskEndsOnlyOnce(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, leader, _ *manager) {
		r.service()
		r.task(10, 1)
		report := func(a *agent, state modelv1.TaskState) {
			t.Helper()
			err := a.Send(&dispatchv1.SessionRequest{Reports: &dispatchv1.Reports{Sequence: 1, Reports: []*dispatchv1.TaskReport{
				{Task: nodeN(10).Bytes(), Status: &modelv1.TaskStatus{State: state}}}}})
			if err != nil {
				t.Fatal(err)
			}
			a.until("the acknowledgement", func(m *dispatchv1.SessionResponse) bool { return m.GetReports() == 1 })
		}
		desired := func(a *agent) modelv1.TaskState {
			t.Helper()
			m := a.until("assignments", func(m *dispatchv1.SessionResponse) bool { return len(m.GetAssignments().GetPut()) > 0 })
			return m.GetAssignments().GetPut()[0].GetDesired()
		}
		a := leader.open(ctx, t, 1, opening(1))
		if got := desired(a); got != modelv1.TaskState_TASK_STATE_RUNNING {
			t.Errorf("desired state of a new task = %v, want RUNNING", got)
		}
		report(a, modelv1.TaskState_TASK_STATE_COMPLETE)
		a.drop()
		synctest.Wait()
		a = leader.open(ctx, t, 1, opening(2))
		if got := desired(a); got != modelv1.TaskState_TASK_STATE_SHUTDOWN {
			t.Errorf("desired state of a task that has ended = %v, want SHUTDOWN", got)
		}
		report(a, modelv1.TaskState_TASK_STATE_SHUTDOWN)
		if got := r.Snapshot().Task(nodeN(10)).Observed; got != modelv1.TaskState_TASK_STATE_COMPLETE {
			t.Errorf("recorded end = %v, want COMPLETE", got)
		}
	})
}

// TestATaskOfARestoredStateOnlyContinues: its address may belong to another container by now.
func TestATaskOfARestoredStateOnlyContinues(t *testing.T) {
	t.Parallel()
	r := newReplica(t)
	r.service()
	r.do(&logv1.Operation{Op: &logv1.Operation_PutNetwork{PutNetwork: &modelv1.Network{
		Id: nodeN(60).Bytes(), Spec: &modelv1.NetworkSpec{Name: "web"}, Subnets: []string{"10.0.1.0/24"},
	}}})
	create := func(n byte) {
		r.do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
			Id: nodeN(n).Bytes(), Service: nodeN(50).Bytes(), Revision: 1, Slot: uint64(n), Node: nodeN(1).Bytes(), Desired: modelv1.TaskState_TASK_STATE_RUNNING,
			Attachments: []*modelv1.Attachment{{Network: nodeN(60).Bytes(), Address: []byte{10, 0, 1, n}}},
		}}})
	}
	create(10)
	r.task(11, 1) // on the network of the host
	r.task(13, 1) // the same, but its container has run
	r.do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
		Task: nodeN(13).Bytes(), Node: nodeN(1).Bytes(), Status: &modelv1.TaskStatus{State: modelv1.TaskState_TASK_STATE_RUNNING},
	}}})
	sent := func() map[byte]bool {
		only := map[byte]bool{}
		for _, a := range newAssignedWork(nodeN(1), &templates{}).complete(r.Snapshot()).GetPut() {
			only[byte(a.GetSlot())] = a.GetOnlyContinue()
		}
		return only
	}
	if got, want := sent(), map[byte]bool{10: false, 11: false, 13: true}; !maps.Equal(got, want) {
		t.Errorf("before the restore, the tasks that only continue are %v, want %v", got, want)
	}
	c := proto.CloneOf(r.Snapshot().Cluster())
	c.History = []byte("restored")
	r.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
	create(12)
	if got, want := sent(), map[byte]bool{10: true, 11: false, 12: false, 13: true}; !maps.Equal(got, want) {
		t.Errorf("after the restore, the tasks that only continue are %v, want %v", got, want)
	}
}

func TestATaskIsUnpackedEarlyOnlyInASwarmWithoutRules(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, leader, _ *manager) {
		r.service()
		r.task(10, 1)
		a := leader.open(ctx, t, 1, opening(1))
		without := a.nextAssignments().GetPut()[0].GetUnpacksEarly()
		c := proto.CloneOf(r.Snapshot().Cluster())
		c.ImageTrust = &modelv1.ImageTrust{Rules: []*modelv1.ImageRule{{Pattern: "*"}}}
		r.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
		r.task(11, 1)
		next := a.until("the second task", func(m *dispatchv1.SessionResponse) bool { return len(m.GetAssignments().GetPut()) > 0 })
		if with := next.GetAssignments().GetPut()[0].GetUnpacksEarly(); !without || with {
			t.Errorf("early without rules: %t, with a rule: %t; want only the first", without, with)
		}
	})
}
