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

func TestADrainAndExplainSayThatAReplicaWaitsForItsData(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		for n := range byte(3) {
			d := proto.CloneOf(w.Snapshot().Node(num(n + 1)).GetDescription())
			d.FeatureLevel = version.FeatureLevel
			w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(n + 1).Bytes(), Description: d}}})
		}
		w.OneWeb(func(req *controlv1.CreateServiceRequest) {
			req.Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "db", Target: "/data"}}
		})
		w.Settle(nil)
		resp, err := w.UpdateNode(w.Ctx(), &controlv1.UpdateNodeRequest{RequestId: newRequestID(), Ref: "dev01", Availability: modelv1.Availability_AVAILABILITY_DRAIN.Enum()})
		const warning = "web.1 has no other node: volume db is on dev01, which is drained"
		if err != nil || !slices.Contains(resp.GetWarnings(), warning) {
			t.Errorf("warnings %q, %v; want %q", resp.GetWarnings(), err, warning)
		}
		w.Settle(nil)
		for _, want := range []string{"volume db is on dev01, which is drained", "pin=false", "ctl node rm --force dev01"} {
			if got := w.FormatAnswer("web"); !strings.Contains(got, want) {
				t.Errorf("%s\nwant %q", got, want)
			}
		}
	})
}
