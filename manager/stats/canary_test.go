package stats

import (
	"maps"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestOnlyAnUpdateThatNeedsAPromotionHasAnAge(t *testing.T) {
	t.Parallel()
	s, _, log := storetest.New()
	now := time.Now()
	for name, svc := range map[string]*modelv1.Service{
		"waits": {Canaries: 1}, "promoted": {}, "back": {Canaries: 1, Current: 1}, "removed": {Canaries: 1, Removing: true},
	} {
		svc.Id, svc.Target, svc.Spec = id.New().Bytes(), 1, &modelv1.ServiceSpec{Name: name}
		svc.Update = &modelv1.UpdateStatus{StartedAt: now.Add(-time.Hour).UnixNano()}
		if err := log.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}}); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := canaryAges(s.Snapshot(), now), map[string]int{"waits": 3600}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
