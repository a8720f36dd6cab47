package workload

import (
	"testing"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

func TestAJumpOfTheClockCausesARenewal(t *testing.T) {
	t.Parallel()
	now, root := time.Unix(2e9, 0), []byte("root")
	s := &workloadv1.TaskState{
		Trust: &modelv1.TrustBundle{Roots: []*modelv1.ServiceKey{{Public: root}}}, RenewedAt: now.UnixNano(),
		Current: &workloadv1.Credential{Certificate: &workloadv1.Certificate{Root: root, Lifetime: int64(time.Hour)}, EndsAt: now.Add(time.Hour).UnixNano()},
	}
	s.RenewAt = nextRenewal(s, now, 0)
	for jump, want := range map[time.Duration]bool{-time.Minute: true, 0: false, 29 * time.Minute: false, 31 * time.Minute: true, 1000 * time.Hour: true} {
		if at := now.Add(jump); needsRenewal(s, at) != want || nextLook(s, at) <= 0 || nextLook(s, at) > maxPause {
			t.Errorf("after a jump of %v: renewal %v, want %v; the next look is in %v", jump, needsRenewal(s, at), want, nextLook(s, at))
		}
	}
}
