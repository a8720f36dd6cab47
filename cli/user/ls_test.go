package user

import (
	"testing"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestACertificateExpiresByTheClockAndNotByLogTime(t *testing.T) {
	t.Parallel()
	const clock, day = int64(1e18), int64(24 * time.Hour)
	list := &controlv1.ListUsersResponse{Now: clock + 730*day, Clock: clock, Users: []*modelv1.User{{Current: &modelv1.Certificate{NotAfter: clock + 3*day}}}}
	if got := rows(list)[0]["Expires"]; got != "in 3 days" {
		t.Errorf("got %q, want in 3 days", got)
	}
}
