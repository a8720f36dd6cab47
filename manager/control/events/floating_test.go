package events_test

import (
	"slices"
	"testing"

	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAddressesAndHoldersMakeEventsAndCandidatesDoNot(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.do(putCluster(func(*modelv1.Cluster) {}), &logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: dev01.Bytes()}}})
	w.next()
	for _, candidates := range [][][]byte{nil, {dev01.Bytes()}} {
		w.do(putCluster(func(c *modelv1.Cluster) {
			c.FloatingAddresses = []*modelv1.FloatingAddress{{Address: "192.0.2.10", Candidates: candidates}}
		}))
	}
	for _, held := range [][]string{{"192.0.2.10"}, {"192.0.2.10"}, nil} {
		w.do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
			Node: dev01.Bytes(), Description: &modelv1.NodeDescription{Hostname: "dev01", FloatingAddresses: held},
		}}})
	}
	want := []string{
		"swarm update default floatingaddresses=floating address 192.0.2.10 added",
		"node address-taken dev01 address=192.0.2.10",
		"node address-released dev01 address=192.0.2.10",
	}
	if got := w.next(); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
