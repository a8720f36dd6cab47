package store

import (
	"context"
	"errors"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/audit"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Version 0.4 stops at a unit with audits, and writes no changes into its own trail.
func TestTheLeaderDescribesAServiceOnlyFromLevel7(t *testing.T) {
	t.Parallel()
	for _, level := range []uint32{featurelevel.Floor, featurelevel.Seventh} {
		s := smallAt(t, level)
		var proposed logv1.Transaction
		db := NewDB(s, proposerFunc(func(_ context.Context, tx []byte) (uint64, error) {
			index := s.Snapshot().Index() + 1
			return index, errors.Join(proto.Unmarshal(tx, &proposed), s.Apply(index, 1, [][]byte{tx})[0])
		}))
		db.Attribute(func(context.Context) *logv1.Initiator { return &logv1.Initiator{Who: "user:bob", Method: "X"} })
		svc := &modelv1.Service{Id: num(50).Bytes(), Spec: &modelv1.ServiceSpec{Name: "api"}, Target: 1}
		template := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine"}}
		if _, err := db.Update(t.Context(), nil, func(tx *Tx) error {
			return errors.Join(tx.PutRevision(&modelv1.Revision{Service: svc.GetId(), Number: 1, Template: template}), tx.PutService(svc))
		}); err != nil {
			t.Fatal(err)
		}
		got, want := trail(t, s)[1].Objects[0], level == featurelevel.Seventh
		if got.Became != "made, revision 1" || slices.Contains(got.Changes, audit.Change{Change: "added", Kind: "image", Value: "alpine"}) != want {
			t.Errorf("level %d: the record has %+v", level, got)
		}
		if len(proposed.GetUnits()[0].GetAudits()) > 0 != want || len(s.Snapshot().AutomaticRollback(svc, "cause")) > 0 != want {
			t.Errorf("level %d: want audits in the units: %v", level, want)
		}
	}
}

func TestOnlyAnAppliedRollbackIsInTheAuditTrail(t *testing.T) {
	t.Parallel()
	s := smallAt(t, featurelevel.Seventh)
	must(t, s, opRevision(num(50), 1), opRevision(num(50), 2), opTarget(num(50), 2))
	rollback := func(cause string) *logv1.Unit {
		u := unit(opTarget(num(50), 1))
		u.Expects = []*logv1.Expect{{Kind: KindService, Key: num(50).Bytes(), Version: s.Snapshot().Version(KindService, num(50).Bytes())}}
		u.Audits = s.Snapshot().AutomaticRollback(u.GetOperations()[0].GetPutService(), cause)
		return u
	}
	s.ApplyProto(100, 1, []*logv1.Transaction{transaction(unit(opNode(num(9))), rollback("task x failed"), rollback("outdated"))})
	got := trail(t, s)
	if len(got) != 2 {
		t.Fatalf("the trail is %+v, want its beginning and one rollback", got)
	}
	if r := got[1]; r.Who != audit.Swarm || r.Did != audit.Rollback || r.Reason != "task x failed" || len(r.Objects) != 1 || r.Objects[0].Became != "rolled back, revision 1" {
		t.Errorf("the record is %+v, want the rollback to revision 1 with its cause", r)
	}
}

func TestAnAuditOfALaterVersionIsUnreadable(t *testing.T) {
	t.Parallel()
	change, u := &logv1.AuditChange{}, unit(opNode(num(9)))
	change.ProtoReflect().SetUnknown([]byte{15 << 3, 1})
	u.Audits = []*logv1.ServiceAudit{{Changes: []*logv1.AuditChange{change}}}
	var unreadable *Unreadable
	if err := small(t).ApplyProto(100, 1, []*logv1.Transaction{transaction(u)})[0]; !errors.As(err, &unreadable) {
		t.Errorf("got %v, want Unreadable", err)
	}
}
