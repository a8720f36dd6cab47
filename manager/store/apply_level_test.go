package store

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/version"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func opRaise(level uint32) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: level}}}
}

func opPutCluster(c *modelv1.Cluster) *logv1.Operation {
	c.Id = num(1).Bytes()
	return &logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}}
}

func TestTheFeatureLevelRisesAndNeverFalls(t *testing.T) {
	t.Parallel()
	s := New()
	refused(t, s, "raising the feature level without a cluster", opRaise(2))
	must(t, s, opPutCluster(&modelv1.Cluster{FeatureLevel: 1}))
	must(t, s, opRaise(2))
	must(t, s, opRaise(1)) // by a leader that did not know of the first raise
	must(t, s, opPutCluster(&modelv1.Cluster{FeatureLevel: 1}))
	if got := s.Snapshot().FeatureLevel(); got != 2 {
		t.Errorf("feature level = %d, want 2", got)
	}
}

// TestApplyUsesTheSameConstantsInEachVersion: managers of two versions would otherwise compute different states from one log.
// Give a constant another value only from a higher feature level on.
func TestApplyUsesTheSameConstantsInEachVersion(t *testing.T) {
	t.Parallel()
	for name, v := range map[string]struct{ got, want time.Duration }{
		"clusterspec.DefaultLease":          {clusterspec.DefaultLease, 10 * time.Second},
		"clusterspec.DefaultExclusiveGrace": {clusterspec.DefaultExclusiveGrace, 5 * time.Second},
		"clusterspec.RestartLease":          {clusterspec.RestartLease, time.Minute},
		"AddressQuarantine":                 {AddressQuarantine, time.Minute},
		"maxAnsweredAge":                    {maxAnsweredAge, 24 * time.Hour},
		"minAnsweredAge":                    {minAnsweredAge, time.Minute},
		"maxAnswered":                       {maxAnswered, 100_000},
		"minAnswered":                       {minAnswered, 10_000},
		"maxRecentlyAnswered":               {maxRecentlyAnswered, 1_000_000},
		"maxObjectsPerRecord":               {maxObjectsPerRecord, 16},
	} {
		if v.got != v.want {
			t.Errorf("%s = %d, want %d at feature levels 1 to 3", name, v.got, v.want)
		}
	}
}

func TestAnEntryOfALaterVersionStopsTheManager(t *testing.T) {
	t.Parallel()
	later := version.FeatureLevel + 1
	field := protowire.AppendVarint(protowire.AppendTag(nil, 500, protowire.VarintType), 1)
	task := opTask(task1, web, node1, 1)
	task.GetCreateTask().ProtoReflect().SetUnknown(field)
	remove := opDelete(KindService, web.Bytes())
	remove.GetDelete().ProtoReflect().SetUnknown(field)
	for name, op := range map[string]*logv1.Operation{
		"an unknown feature level":              opRaise(later),
		"a cluster at an unknown feature level": opPutCluster(&modelv1.Cluster{FeatureLevel: later}),
		"a task with an unknown field":          task,
		"a deletion with an unknown field":      remove,
	} {
		s := small(t)
		before := s.Snapshot()
		err := s.ApplyProto(before.Index()+1, 0, []*logv1.Transaction{{Units: []*logv1.Unit{{Operations: []*logv1.Operation{op}}}}})[0]
		var u *Unreadable
		if !errors.As(err, &u) || s.Snapshot() != before {
			t.Errorf("%s: %v, want Unreadable and nothing applied", name, err)
		}
	}
}

// TestAFieldOfALaterVersionStopsTheManager adds an unknown field to each message that apply
// reads itself.
func TestAFieldOfALaterVersionStopsTheManager(t *testing.T) {
	t.Parallel()
	field := protowire.AppendVarint(protowire.AppendTag(nil, 500, protowire.VarintType), 1)
	status := &modelv1.TaskStatus{State: modelv1.TaskState_TASK_STATE_RUNNING}
	task := opTask(task1, web, node1, 1)
	task.GetCreateTask().Status = status
	expect := &logv1.Expect{Kind: KindNode, Key: node1.Bytes(), Version: 1}
	report := &logv1.Report{Task: task1.Bytes(), Node: node1.Bytes(), Status: status}
	seen := &logv1.TaskObservation{Task: task1.Bytes(), Status: status}
	reports := &logv1.Reports{Node: node1.Bytes(), Observations: []*logv1.TaskObservation{seen}}
	ground, choice, create := &logv1.PlacementNode{Node: node1.Bytes()}, &logv1.TaskUpdate{Task: task1.Bytes()}, &logv1.TaskCreate{Task: task2.Bytes()}
	move := &logv1.SlotPlan{Updates: []*logv1.TaskUpdate{choice}, Create: create}
	moves := &logv1.ServicePlan{Service: web.Bytes(), Nodes: []*logv1.PlacementNode{ground}, Slots: []*logv1.SlotPlan{move}}
	unit := func(u *logv1.Unit) *logv1.Transaction { return &logv1.Transaction{Units: []*logv1.Unit{u}} }
	operation := func(op *logv1.Operation) *logv1.Transaction {
		return unit(&logv1.Unit{Operations: []*logv1.Operation{op}})
	}
	planned := &logv1.Transaction{Plans: []*logv1.ServicePlan{moves}}
	for _, tt := range []struct {
		in proto.Message // gets the field
		tx *logv1.Transaction
	}{
		{expect, unit(&logv1.Unit{Expects: []*logv1.Expect{expect}})},
		{status, operation(task)},
		{status, operation(&logv1.Operation{Op: &logv1.Operation_Report{Report: report}})},
		{status, operation(&logv1.Operation{Op: &logv1.Operation_Reports{Reports: reports}})},
		{seen, operation(&logv1.Operation{Op: &logv1.Operation_Reports{Reports: reports}})},
		{reports, operation(&logv1.Operation{Op: &logv1.Operation_Reports{Reports: reports}})},
		{ground, planned}, {choice, planned}, {create, planned}, {move, planned}, {moves, planned},
	} {
		if what := unreadable(tt.tx); what != "" {
			t.Fatalf("unreadable without the unknown field: the transaction %s", what)
		}
		tt.in.ProtoReflect().SetUnknown(field)
		s := small(t)
		before := s.Snapshot()
		err := s.ApplyProto(before.Index()+1, 0, []*logv1.Transaction{tt.tx})[0]
		if !errors.As(err, new(*Unreadable)) || s.Snapshot() != before {
			t.Errorf("a field in %s: %v, want Unreadable and nothing applied", tt.in.ProtoReflect().Descriptor().Name(), err)
		}
		tt.in.ProtoReflect().SetUnknown(nil)
	}
}

// TestTheSnapshotFormatFollowsTheFeatureLevel checks the snapshot format of each
// feature level. Until the level is raised, an operator can go back to the previous
// version, which must be able to read the state.
func TestTheSnapshotFormatFollowsTheFeatureLevel(t *testing.T) {
	t.Parallel()
	for level, format := range map[uint32]uint32{1: 1, 2: 2, 3: 2} {
		s := New()
		must(t, s, opPutCluster(&modelv1.Cluster{FeatureLevel: 1}), opRaise(level))
		var b bytes.Buffer
		if err := s.Snapshot().Encode(&b); err != nil {
			t.Fatal(err)
		}
		first := &logv1.Record{}
		if err := protodelim.UnmarshalFrom(bytes.NewReader(b.Bytes()), first); err != nil {
			t.Fatal(err)
		}
		if got := first.GetHeader().GetFormat(); got != format {
			t.Errorf("snapshot format at feature level %d = %d, want %d", level, got, format)
		}
		again := New()
		if err := again.Restore(&b); err != nil || again.Snapshot().FeatureLevel() != level {
			t.Errorf("restored snapshot: feature level %d, error %v; want level %d", again.Snapshot().FeatureLevel(), err, level)
		}
	}
}

func TestASnapshotOfALaterFeatureLevelIsRefused(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	for _, rec := range []*logv1.Record{
		{Record: &logv1.Record_Header{Header: &logv1.SnapshotHeader{Format: secondSnapshotFormat, Index: 7}}},
		{Record: &logv1.Record_Cluster{Cluster: &modelv1.Cluster{Id: num(1).Bytes(), FeatureLevel: version.FeatureLevel + 1}}},
		{Record: &logv1.Record_End{End: &logv1.SnapshotEnd{Records: 1}}},
	} {
		if _, err := protodelim.MarshalTo(&b, rec); err != nil {
			t.Fatal(err)
		}
	}
	err := New().Restore(&b)
	if want := fmt.Sprintf("feature level %d", version.FeatureLevel+1); !errors.As(err, new(*Unreadable)) || !strings.Contains(err.Error(), want) {
		t.Errorf("restore = %v, want Unreadable with the level", err)
	}
}

// TestAuditTextAtFeatureLevelOneIsUnchanged checks the text of
// audit records at level 1. The trail is part of the state, so different text would make
// replicas differ.
func TestAuditTextAtFeatureLevelOneIsUnchanged(t *testing.T) {
	t.Parallel()
	old := &modelv1.Cluster{Id: num(1).Bytes()}
	for level, want := range map[uint32]string{1: "", 2: "feature level 2"} {
		now := proto.CloneOf(old)
		now.FeatureLevel = level
		var c changeText
		c.cluster(old, now)
		if got := strings.Join(c, ", "); got != want {
			t.Errorf("audit text for feature level %d = %q, want %q", level, got, want)
		}
	}
}

// TestResultsAreKeptForTheTimeOfRetries checks that results stay for the
// time of a client's retries, however many other requests there are.
func TestResultsAreKeptForTheTimeOfRetries(t *testing.T) {
	t.Parallel()
	s := New()
	must(t, s, opPutCluster(&modelv1.Cluster{FeatureLevel: 1}), opRaise(2))
	request := func(n uint64) *logv1.Transaction {
		return &logv1.Transaction{Request: &logv1.Request{Caller: "c", Id: num(n).Bytes()}, Units: []*logv1.Unit{{}}}
	}
	var txs []*logv1.Transaction
	for n := range uint64(maxAnswered + 5) {
		txs = append(txs, request(n+1))
	}
	now := s.Snapshot().LogTime().UnixNano()
	s.ApplyProto(2, now, txs)
	if s.Snapshot().Answered("c", num(1).Bytes()) == nil {
		t.Error("the result of the first request was deleted within the retry time")
	}
	s.ApplyProto(3, now+minAnsweredAge+1, []*logv1.Transaction{request(1 << 40)})
	if got := s.Snapshot().state.answered.len(); got != maxAnswered {
		t.Errorf("stored results after a minute = %d, want %d", got, maxAnswered)
	}
}
