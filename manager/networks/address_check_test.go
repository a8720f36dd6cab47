package networks

import (
	"errors"
	"testing"

	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheLeaderTurnsOnTheCheckOfAddressesOnce(t *testing.T) {
	t.Parallel()
	s, db, l := storetest.New()
	err := errors.Join(l.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{Id: num(9).Bytes()}}}), StartAddressCheck(t.Context(), db))
	if err != nil || !s.Snapshot().Cluster().GetChecksAddresses() {
		t.Fatalf("got %v and the cluster %v, want the check", err, s.Snapshot().Cluster())
	}
	before := s.Snapshot().Index()
	if err := StartAddressCheck(t.Context(), db); err != nil || s.Snapshot().Index() != before {
		t.Errorf("a second call: got %v and %d entries, want none", err, s.Snapshot().Index()-before)
	}
}
