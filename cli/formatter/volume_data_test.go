package formatter_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestDataIsShownWithItsOrigin(t *testing.T) {
	t.Parallel()
	x := []byte("0123456789abcdef")
	origin := &modelv1.VolumeOrigin{Backup: strings.Repeat("5e1f0a9c", 8), Time: time.Date(2027, 1, 5, 14, 0, 0, 0, time.UTC).UnixNano()}
	data := "data " + formatter.ShortID(x)
	for want, v := range map[string]*modelv1.NodeVolume{
		"": {Name: "never-pinned"}, data: {Id: x}, data + ", restored from backup 5e1f0a9c of 2027-01-05T14:00:00Z": {Id: x, Origin: origin},
	} {
		if got := formatter.VolumeData(&controlv1.VolumeView{Volume: v}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
