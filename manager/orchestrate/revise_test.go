package orchestrate

import (
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheRevisionToWhichAnUpdateCanReturn(t *testing.T) {
	t.Parallel()
	current := func(n uint64) func(*modelv1.Service) { return func(s *modelv1.Service) { s.Current = n } }
	release := func(n uint64) func(*modelv1.Service) { return func(s *modelv1.Service) { s.PreviousRelease = n } }
	for name, tt := range map[string]struct {
		svc               *modelv1.Service
		current, previous uint64
	}{
		"a new service":                      {svc(1, current(0)), 9, 0},
		"a job":                              {svc(1, asJob), 9, 0},
		"an update in progress":              {svc(1, updating()), 1, 1},
		"a rollback from a newer revision":   {svc(1, rollingBack, current(3)), 2, 2},
		"the same after its failure":         {svc(1, pausedRollback, current(3)), 3, 3},
		"a rollback of a rollback":           {svc(1, rollingBack), 1, 1},
		"a rollback to the previous release": {svc(1, rollingBack, release(2)), 2, 2},
		"a rollback to another revision":     {svc(1, rollingBack, release(5)), 1, 1},
	} {
		if Revise(tt.svc, 9, epoch.UnixNano()); tt.svc.GetCurrent() != tt.current || tt.svc.GetPrevious() != tt.previous {
			t.Errorf("%s: current %d, previous %d; want %d, %d", name, tt.svc.GetCurrent(), tt.svc.GetPrevious(), tt.current, tt.previous)
		}
	}
}

func TestAServiceWithoutARevisionDoesNotTargetAPreviousRelease(t *testing.T) {
	t.Parallel()
	if TargetsPreviousRelease(&modelv1.Service{}) {
		t.Error("got true, want false")
	}
}
