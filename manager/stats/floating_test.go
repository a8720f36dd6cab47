package stats_test

import (
	"maps"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/stats"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAFloatingAddressWithoutAHolderIsCountedAsFailing(t *testing.T) {
	t.Parallel()
	s, _, log := storetest.New()
	addresses := []*modelv1.FloatingAddress{{Address: "192.0.2.10"}, {Address: "192.0.2.11", Unannounced: true}}
	cluster := &modelv1.Cluster{Id: id.New().Bytes(), FloatingAddresses: addresses}
	if err := log.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: cluster}}); err != nil {
		t.Fatal(err)
	}
	if got, want := stats.CountObjects(s.Snapshot(), time.Time{}).FailingAddresses, map[string]int{"192.0.2.10": 1}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
