package membership

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheLevelDoesNotRiseWhileThatClosesAPort(t *testing.T) {
	t.Parallel()
	closed := []*modelv1.HostProblem{{Check: hostreport.PublishedPorts, Message: "works without some published ports: the input rules of ufw admit nobody to 80/tcp"}}
	for name, tt := range map[string]struct {
		reported, now          []*modelv1.HostProblem
		silent, force          bool
		byItself, byAnOperator bool
	}{
		"all ports are open":                {byItself: true, byAnOperator: true},
		"a port is closed":                  {reported: closed, now: closed},
		"the operator forces it":            {reported: closed, now: closed, force: true, byAnOperator: true},
		"the node has not reported it yet":  {now: closed},
		"the operator has just opened it":   {reported: closed, byAnOperator: true},
		"the node that reported it is mute": {reported: closed, silent: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := upgradable(t, featurelevel.Floor)
			f.describes(1, "new", featurelevel.Seventh)
			f.do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
				Node: nodeN(2).Bytes(), Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
				Description: &modelv1.NodeDescription{Hostname: "dev02", Version: "new", FeatureLevel: featurelevel.Seventh, HostProblems: tt.reported},
			}}})
			f.cfg.CallNode = func(_ context.Context, node id.ID, _ dispatchv1.StreamKind, _, resp proto.Message) error {
				if node != nodeN(2) || tt.silent {
					return errors.New("no answer")
				}
				proto.Merge(resp, &dispatchv1.CheckPortsResponse{Problems: tt.now})
				return nil
			}
			for range 30 {
				if err := f.UpdateFeatureLevel(t.Context()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Hour)
			}
			if got := f.store.Snapshot().FeatureLevel() == featurelevel.Seventh; got != tt.byItself {
				t.Errorf("%s: the level rises by itself: %v; want %v", name, got, tt.byItself)
			}
			_, _, err := f.RaiseFeatureLevel(t.Context(), tt.force)
			namesPort := err != nil && strings.HasSuffix(err.Error(), "dev02: the input rules of ufw admit nobody to 80/tcp") && strings.Contains(rpc.HintOf(err), "--force")
			if (err == nil) != tt.byAnOperator || err != nil && !namesPort {
				t.Errorf("%s: the operator gets %v; want success: %v, or else the port", name, err, tt.byAnOperator)
			}
		})
	}
}
