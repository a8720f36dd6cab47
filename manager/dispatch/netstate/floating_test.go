package netstate

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestANodeWithoutObjectsReceivesEachChangeOfTheFloatingAddresses(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 2, 0, 0)
	c.Must(clustertest.PutNode(3), clustertest.SeeNode(1, "10.9.0.1", "10.9.0.1:4000"))
	n, one, two := New(c.Store), clustertest.ID(1), clustertest.ID(2)
	current, older := n.Open(one, featurelevel.Fifth, nil), n.Open(one, featurelevel.Fourth, nil)
	unnumbered := n.Open(clustertest.ID(3), featurelevel.Fifth, nil)
	next := func(s *Session) string {
		sent, _ := s.Next(s.Refresh(nil, false), false)
		if sent.GetDataPath() == nil {
			return ""
		}
		text := "path"
		for _, a := range sent.GetDataPath().GetFloatingAddresses() {
			text += fmt.Sprint(" ", a.GetAddress(), "#", a.GetRank())
		}
		return text
	}
	set := func(want string, addresses ...*modelv1.FloatingAddress) {
		t.Helper()
		cluster := proto.CloneOf(c.Store.Snapshot().Cluster())
		cluster.FloatingAddresses = addresses
		c.Must(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: cluster}})
		if got := next(current); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		if got := next(current) + next(older) + next(unnumbered); got != "" {
			t.Errorf("got %q again, for an older agent or without a number, want nothing", got)
		}
	}
	set("", &modelv1.FloatingAddress{Address: "10.9.0.1"}) // the node's own
	set("path 10.9.0.9#0", &modelv1.FloatingAddress{Address: "10.9.0.9"})
	set("path 10.9.0.9#2", &modelv1.FloatingAddress{Address: "10.9.0.9", Candidates: [][]byte{two.Bytes(), one.Bytes()}})
	set("path")
}
