package volumespec_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnOriginNeedsTheWholeIDOfABackup(t *testing.T) {
	t.Parallel()
	whole := strings.Repeat("5e1f0a9c", 8)
	for _, backup := range []string{"", whole[:8], whole[1:], whole + "0", whole + "\n", strings.ToUpper(whole), "g" + whole[1:]} {
		if got := volumespec.ValidOrigin(&modelv1.VolumeOrigin{Backup: backup, Time: 7}); got != nil {
			t.Errorf("%q: got %v, want no origin", backup, got)
		}
	}
	want := &modelv1.VolumeOrigin{Backup: whole, Time: 7}
	sent := proto.CloneOf(want)
	sent.ProtoReflect().SetUnknown([]byte{0x78, 1})
	if got := volumespec.ValidOrigin(sent); !proto.Equal(got, want) {
		t.Errorf("got %v, want only the known fields %v", got, want)
	}
}

func TestTheShortIDOfABackupHasAtMostEightDigits(t *testing.T) {
	t.Parallel()
	for id, want := range map[string]string{"": "", "5e1": "5e1", "5e1f0a9c77": "5e1f0a9c"} {
		if got := volumespec.ShortBackupID(id); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
