package explain_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/version"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestADrainAndExplainSayWhereTheDataOfATaskStays(t *testing.T) {
	t.Parallel()
	for pin, want := range map[string]bool{"false": true, "true": false} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 3)
			w.EnableHandovers()
			for n := range byte(3) {
				d := proto.CloneOf(w.Snapshot().Node(num(n + 1)).GetDescription())
				d.FeatureLevel = version.FeatureLevel
				w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(n + 1).Bytes(), Description: d}}})
			}
			w.OneWeb(func(req *controlv1.CreateServiceRequest) {
				req.Template.Container.Mounts = []*modelv1.Mount{{
					Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "db", Target: "/data", VolumeOptions: map[string]string{"pin": pin},
				}}
			})
			w.Settle(nil)
			resp, err := w.UpdateNode(w.Ctx(), &controlv1.UpdateNodeRequest{RequestId: newRequestID(), Ref: "dev01", Availability: modelv1.Availability_AVAILABILITY_DRAIN.Enum()})
			const warning = "on another node, web.1 will start without the data of volume db, which stays on dev01"
			if err != nil || slices.Contains(resp.GetWarnings(), warning) != want {
				t.Errorf("pin=%s: warnings %q, %v; want %q: %v", pin, resp.GetWarnings(), err, warning, want)
			}
			w.Settle(nil)
			const finding = "web.1: earlier data of volume db is on dev01"
			if got := w.FormatAnswer("web"); strings.Contains(got, finding) != want {
				t.Errorf("pin=%s: %s\nwant %q: %v", pin, got, finding, want)
			}
		})
	}
}
