package virtualtime

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// A fieldPath leads to a field through the messages that contain it.
type fieldPath []protoreflect.FieldDescriptor

// fieldsOf returns the fields of a message and of the single messages in it.
func fieldsOf(m protoreflect.MessageDescriptor) (paths []fieldPath) {
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		paths = append(paths, fieldPath{f})
		if f.Message() != nil && f.Cardinality() != protoreflect.Repeated {
			for _, inner := range fieldsOf(f.Message()) {
				paths = append(paths, append(fieldPath{f}, inner...))
			}
		}
	}
	return paths
}

func (p fieldPath) String() string {
	if len(p) == 1 {
		return string(p[0].Name())
	}
	return string(p[0].Name()) + "." + p[1:].String()
}

// get returns the value of the field in m, and whether it is set.
func (p fieldPath) get(m proto.Message) (v protoreflect.Value, set bool) {
	v = protoreflect.ValueOfMessage(m.ProtoReflect())
	for _, f := range p {
		v, set = v.Message().Get(f), v.Message().Has(f)
	}
	return v, set
}

// copy gives the field in to the value that it has in from. It clears the field if from has none.
func (p fieldPath) copy(to, from proto.Message) {
	v, set := p.get(proto.Clone(from))
	if _, has := p.get(to); !set && !has {
		return
	}
	m, last := to.ProtoReflect(), p[len(p)-1]
	for _, f := range p[:len(p)-1] {
		m = m.Mutable(f).Message()
	}
	if m.Clear(last); set {
		m.Set(last, v)
	}
}

// changedReports changes the messages that an agent sends in its sessions.
type changedReports struct {
	mu     sync.Mutex // guards the fields below
	change func(*dispatchv1.SessionRequest)
	ends   []context.CancelFunc
}

// set applies change to all further messages. Nil changes nothing.
func (r *changedReports) set(change func(*dispatchv1.SessionRequest)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.change = change
}

// endSessions makes the agent open a new session.
func (r *changedReports) endSessions() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, end := range r.ends {
		end()
	}
	r.ends = nil
}

func (r *changedReports) dialOption() grpc.DialOption {
	return grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		ctx, end := context.WithCancel(ctx)
		r.mu.Lock()
		r.ends = append(r.ends, end)
		r.mu.Unlock()
		s, err := next(ctx, desc, cc, method, opts...)
		return &changingStream{ClientStream: s, reports: r}, err
	})
}

type changingStream struct {
	grpc.ClientStream
	reports *changedReports
}

func (s *changingStream) SendMsg(m any) error {
	s.reports.mu.Lock()
	if req, ok := m.(*dispatchv1.SessionRequest); ok && s.reports.change != nil {
		req = proto.CloneOf(req)
		s.reports.change(req)
		m = req
	}
	s.reports.mu.Unlock()
	return s.ClientStream.SendMsg(m)
}

// oldRequest has an old value in each field of a session's messages, except the description.
func oldRequest(task []byte) *dispatchv1.SessionRequest {
	former := slices.Repeat([]byte{7}, 16)
	req := &dispatchv1.SessionRequest{
		Open: &dispatchv1.Open{
			Hello:   &rpcv1.Hello{Version: "v1", FeatureLevel: 1, Cluster: former, History: former, Node: former, Boot: former, Incarnation: former, Fips: true},
			Session: 1, History: former, Index: 1, ManagersIndex: 1,
		},
		Heartbeat: 1, Clock: time.Now().Add(-24 * time.Hour).UnixNano(), Applied: 1, Stopping: true, Farewell: modelv1.Farewell_FAREWELL_RESTARTING,
		Reports: &dispatchv1.Reports{Sequence: 1, Reports: []*dispatchv1.TaskReport{
			{Task: task}, {Task: task, Status: &modelv1.TaskStatus{}}, {Task: task, Status: &modelv1.TaskStatus{State: modelv1.TaskState_TASK_STATE_PREPARING, Error: "no image"}},
		}},
		Conditions: &dispatchv1.NodeConditions{UnresponsiveTasks: []*modelv1.UnresponsiveTask{{Task: task, Since: 1}, {Task: former, Stuck: true}}},
	}
	req.Conditions.Peers = &dispatchv1.PeerReport{Answering: []uint32{7}, Silent: []uint32{1}, Fault: "the port is in use", PassingMtu: 1300}
	req.Conditions.LogDiskFault = &modelv1.LogDiskFault{Cause: modelv1.LogDiskFault_CAUSE_HUNG, Directory: "/var/log/skep", Since: 1}
	req.Conditions.MisplacedData = []*modelv1.MisplacedData{{Task: task, Filled: "/data", Volume: "db", Target: "/date"}}
	req.Conditions.Deletions = &dispatchv1.VolumeDeletions{Last: &modelv1.DeletionMark{List: former, Number: 1},
		Entries: []*dispatchv1.VolumeDeletion{{Name: "web.1-kept-1", Copy: &modelv1.KeptCopy{Service: "web", Slot: 1}, Reason: "it has expired", At: 1}}}
	for condition := range modelv1.NodeConditionType_name {
		req.Conditions.Conditions = append(req.Conditions.Conditions, &modelv1.NodeCondition{Type: modelv1.NodeConditionType(condition), Since: 1})
	}
	return req
}

// TestNoEmptyOrOldFieldOfASessionStopsTasks changes one field at a time in a new session, for less than a lease.
// TestNoEmptyOrOldReportOfANodeStopsItsTasks does that for the description.
func TestNoEmptyOrOldFieldOfASessionStopsTasks(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		w := c.workers(1, m)[0]
		m.mustRun("web", 1)
		before := m.tasks("web", isRunning)
		old, reports := oldRequest(before[0].GetTask().GetId()), &changedReports{}
		w.shutdown()
		w.runAgentOnly(reports.dialOption())
		check := func(what string, field fieldPath, from *dispatchv1.SessionRequest) {
			if !reports.sendFor(oldestHeartbeat, field, from) {
				t.Errorf("%s %v: the agent sent no such message", what, field)
			}
			time.Sleep(lease)
			got := m.tasks("web", every) // after another boot id, lists show the task as unknown for some minutes
			if len(got) != 1 || got[0].GetTask().GetDesired() != running || got[0].GetTask().GetStatus().GetState() != running || len(w.containers.Running()) != 1 {
				t.Fatalf("%s %v: tasks %v and %d containers, want the first task running; the node is %v", what, field, got, len(w.containers.Running()), m.nodes()[w.name].GetNode().GetStatus())
			}
			if m.state(w) != ready {
				t.Errorf("%s %v: the node is %v, want it ready", what, field, m.nodes()[w.name].GetNode().GetStatus())
			}
		}
		for _, field := range fieldsOf(old.ProtoReflect().Descriptor()) {
			if field[0].Name() == "description" {
				continue
			}
			if _, set := field.get(old); !set {
				t.Errorf("nodes report %v: give it a value in oldRequest", field)
			}
			check("no", field, &dispatchv1.SessionRequest{})
			check("old", field, old)
		}
	})
}

// sendFor gives a field its value in from, in new sessions for d. It reports whether a message had this value.
func (r *changedReports) sendFor(d time.Duration, field fieldPath, from *dispatchv1.SessionRequest) bool {
	var sent atomic.Bool
	r.set(func(req *dispatchv1.SessionRequest) {
		if field[0].Name() != "open" || req.GetOpen() != nil {
			field.copy(req, from)
			sent.Store(true)
		}
	})
	r.endSessions()
	time.Sleep(d)
	r.set(nil)
	r.endSessions()
	return sent.Load()
}
