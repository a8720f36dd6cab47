package networks

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func putNodeIn(n uint64, state modelv1.NodeState) []*logv1.Operation {
	observation := &logv1.NodeObservation{Node: num(n).Bytes(), Status: &modelv1.NodeStatus{State: state}}
	return []*logv1.Operation{putNode(n), {Op: &logv1.Operation_NodeObservation{NodeObservation: observation}}}
}

// putUnconfirmed writes service 9 with one port.
func putUnconfirmed(port uint32, nodes ...uint64) *logv1.Operation {
	svc := &modelv1.Service{Id: num(9).Bytes(), Spec: &modelv1.ServiceSpec{Ports: []*modelv1.PublishedPort{{Published: port, Target: 80}}}}
	for _, n := range nodes {
		svc.UnconfirmedNodes = append(svc.UnconfirmedNodes, num(n).Bytes())
	}
	return &logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}}
}

func wantUnconfirmed(t *testing.T, s *store.Store, when string, want ...byte) {
	t.Helper()
	var got []byte
	for _, x := range s.Snapshot().Service(num(9)).GetUnconfirmedNodes() {
		got = append(got, x[15])
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s: the unconfirmed nodes are %v, want %v", when, got, want)
	}
}

func confirm(resp proto.Message) {
	proto.Merge(resp, &dispatchv1.CheckPortsResponse{Confirmed: [][]byte{num(9).Bytes()}})
}

func TestANodeStaysUnconfirmedUntilItHasClosedThePort(t *testing.T) {
	t.Parallel()
	const healthy, previousRelease, silent, failing, down, removed = 1, 2, 3, 4, 5, 6
	synctest.Test(t, func(t *testing.T) {
		s, db, l := storetest.New()
		ops := putNodeIn(down, modelv1.NodeState_NODE_STATE_DOWN)
		for _, n := range []uint64{healthy, previousRelease, silent, failing} {
			ops = append(ops, putNodeIn(n, modelv1.NodeState_NODE_STATE_READY)...)
		}
		if err := l.Do(append(ops, putUnconfirmed(80, healthy, previousRelease, silent, failing, down, removed))...); err != nil {
			t.Fatal(err)
		}
		repaired := time.Now().Add(time.Minute)
		var calls atomic.Int64
		call := func(ctx context.Context, node id.ID, _ dispatchv1.StreamKind, _, resp proto.Message) error {
			switch calls.Add(1); {
			case node == num(previousRelease):
				return errdefs.ErrNotImplemented
			case node == num(healthy), time.Now().After(repaired):
				confirm(resp)
			case node == num(silent):
				<-ctx.Done()
				return ctx.Err()
			}
			return nil
		}
		ctx, stop := context.WithTimeout(t.Context(), 30*time.Second)
		defer stop()
		if err := ConfirmPorts(ctx, db, call); err != nil || calls.Load() > 40 {
			t.Errorf("got %v after %d calls, want no error and a pause between the calls", err, calls.Load())
		}
		wantUnconfirmed(t, s, "at first", silent, failing, down)
		if err := ConfirmPorts(t.Context(), db, call); err != nil {
			t.Error(err)
		}
		wantUnconfirmed(t, s, "after the repair", down)
	})
}

func TestAnAnswerDoesNotConfirmALaterChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, db, l := storetest.New()
		if err := l.Do(append(putNodeIn(1, modelv1.NodeState_NODE_STATE_READY), putUnconfirmed(80, 1))...); err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		err := ConfirmPorts(ctx, db, func(_ context.Context, _ id.ID, _ dispatchv1.StreamKind, req, resp proto.Message) error {
			if question, _ := req.(*dispatchv1.CheckPortsRequest); question.GetConfirm()[0].GetPorts()[0].GetPublished() != 80 {
				return nil
			}
			confirm(resp)
			return l.Do(putUnconfirmed(81, 1))
		})
		if err != nil {
			t.Error(err)
		}
		wantUnconfirmed(t, s, "after an answer about the former port", 1)
	})
}

func TestAFewLargeServicesAreConfirmedInSeveralEntries(t *testing.T) {
	t.Parallel()
	s, db, l := storetest.New()
	const services = 5
	ops := putNodeIn(1, modelv1.NodeState_NODE_STATE_READY)
	for n := range uint64(services) {
		op := putUnconfirmed(80, 1)
		op.GetPutService().Id = num(10 + n).Bytes()
		op.GetPutService().Spec.Labels = map[string]string{"large": strings.Repeat("x", maxConfirmedBytes*2/5)}
		ops = append(ops, op)
	}
	if err := l.Do(ops...); err != nil {
		t.Fatal(err)
	}
	before := s.Snapshot().Index()
	err := ConfirmPorts(t.Context(), db, func(context.Context, id.ID, dispatchv1.StreamKind, proto.Message, proto.Message) error {
		return errdefs.ErrNotImplemented // confirms all services
	})
	if entries, left := s.Snapshot().Index()-before, len(questionsAboutPorts(s.Snapshot())); err != nil || entries != 3 || left > 0 {
		t.Errorf("got %v, %d entries and %d unconfirmed nodes; want 3 entries for %d services, of which two fit into one", err, entries, left, services)
	}
}
