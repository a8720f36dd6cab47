package stats_test

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/nodefault/nodefaulttest"
	"github.com/skep-project/skep/manager/stats"
	"github.com/skep-project/skep/manager/store/storetest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestEachFaultIsListedOnceForNodesWithTheSameName(t *testing.T) {
	t.Parallel()
	now := time.Unix(17e8, 0)
	for _, row := range nodefault.Rows() {
		s, _, log := storetest.New()
		n, _ := nodefaulttest.Example(t, row, now)
		ops := []*logv1.Operation{
			{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{Id: id.New().Bytes(), FeatureLevel: nodefaulttest.FeatureLevel}}},
			{Op: &logv1.Operation_PutNode{PutNode: n.GetNode()}},
		}
		if m := n.GetManager(); m != nil {
			ops = append(ops, &logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{
				RaftId: m.GetRaftId(), Node: n.GetNode().GetId(), Voter: m.GetVoter(), StateDiffersSince: m.GetStateDiffersSince(),
			}}})
		} else {
			namesake := proto.CloneOf(n.GetNode())
			namesake.Id = id.New().Bytes()
			ops = append(ops, &logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: namesake}})
		}
		if err := log.Do(ops...); err != nil {
			t.Fatal(err)
		}
		got := stats.NodeFaults(s.Snapshot(), now, func(uint64) controlv1.ManagerStatus_Reachability { return n.GetManager().GetReachability() })
		if want := []stats.NodeFault{{Node: nodefaulttest.Name, Code: row.Code, Severity: row.Severity}}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

// Package nodefault cannot import package ca.
func TestACertificateIsLateAfterItsWindowForRenewal(t *testing.T) {
	t.Parallel()
	issued := time.Unix(17e8, 0)
	end := issued.Add(90 * 24 * time.Hour)
	c := &modelv1.Certificate{IssuedAt: issued.UnixNano(), NotAfter: end.UnixNano()}
	_, due := ca.RenewWindow(issued, end)
	if before, after := nodefault.AgeOf(c, due.Add(-time.Second)), nodefault.AgeOf(c, due.Add(time.Second)); before != nodefault.Good || after != nodefault.Late {
		t.Errorf("got %s before the end of the window and %s after it, want good and late", before, after)
	}
}
