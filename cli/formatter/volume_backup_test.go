package formatter_test

import (
	"testing"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestABackupIsShownWithItsAge(t *testing.T) {
	t.Parallel()
	age := new(int64(3 * time.Hour))
	for want, b := range map[string]*controlv1.VolumeBackup{
		"none": nil, "3 hours ago": {Age: age}, "overdue": {Overdue: true}, "overdue (3 hours ago)": {Age: age, Overdue: true},
	} {
		if got := formatter.VolumeBackup(&controlv1.VolumeView{Pinned: true, Backup: b}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
