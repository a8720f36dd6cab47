package networks

import (
	"errors"
	"testing"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAFloatingAddressGivesNodesNumbersWithoutANetwork(t *testing.T) {
	t.Parallel()
	s, db, l := storetest.New()
	c := &modelv1.Cluster{Id: num(9).Bytes(), FeatureLevel: featurelevel.Floor, FloatingAddresses: []*modelv1.FloatingAddress{{Address: "192.0.2.10"}}}
	err := errors.Join(l.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}}, putNode(1)), Step(t.Context(), db))
	if got := s.Snapshot().Node(num(1)).GetNumber(); err != nil || got != 1 {
		t.Errorf("got the number %d and %v, want 1", got, err)
	}
}
