package volumes_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// constrainedWeb returns the service web with one replica, a pinned volume and constraints.
func constrainedWeb(source string, constraints ...string) *controlv1.CreateServiceRequest {
	req := pinnedService("web", source)
	req.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1}}
	req.Template.Placement = &modelv1.Placement{Constraints: constraints}
	return req
}

func TestAConstraintAgainstAPinCausesAWarning(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		source, constraint string
		follows            bool
		volume             string // "": no warning
	}{
		"another node":           {source: "db", constraint: "node.hostname!=dev01", volume: "db"},
		"a missing label":        {source: "db", constraint: "node.labels.disk==ssd", volume: "db"},
		"a mount without pin":    {source: "db", constraint: "node.hostname==dev02", follows: true, volume: "db"},
		"the volume of a slot":   {source: "db-{{.Task.Slot}}", constraint: "node.hostname!=dev01", volume: "db-2"},
		"the node of the volume": {source: "db", constraint: "node.hostname==dev01"},
		"a new volume":           {source: "new", constraint: "node.hostname!=dev01"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, _ := pinnedWorld(t)
			w.PutVolume(91, "db-2", 1, false)
			check := func(what string, warnings []string, err error, volume string) {
				t.Helper()
				got := strings.Join(warnings, "\n")
				if err != nil || strings.Count(got, " is pinned to ") != min(1, len(volume)) {
					t.Fatalf("%s: warnings %q, %v; want one only for volume %q", what, got, err, volume)
				}
				for _, want := range []string{"volume " + volume + " is pinned to node dev01", "--constraint-rm '" + tt.constraint + "' web", "ctl volume move --to NODE " + volume} {
					if volume != "" && !strings.Contains(got, want) {
						t.Errorf("%s: warnings %q, want %q", what, got, want)
					}
				}
			}
			req := constrainedWeb(tt.source, tt.constraint)
			req.Spec.GetReplicated().Replicas, req.Template.Container.Mounts[0].ReadOnly = 2, true
			if tt.follows {
				req.Template.Container.Mounts[0].VolumeOptions = nil
			}
			created, err := w.CreateService(w.Ctx(), req)
			check("create", created.GetWarnings(), err, tt.volume)
			for _, step := range []struct {
				constraints []string
				volume      string
			}{{nil, ""}, {[]string{tt.constraint}, tt.volume}} {
				v := w.View("web")
				next := proto.CloneOf(v.GetTemplate())
				next.Placement = &modelv1.Placement{Constraints: step.constraints}
				updated, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{
					RequestId: newRequestID(), Ref: "web", Version: v.GetService().GetMeta().GetVersion(), Spec: v.GetService().GetSpec(), Template: next,
				})
				check("update", updated.GetWarnings(), err, step.volume)
			}
		})
	}
}

func TestExplainNamesTheWayToAPinnedVolume(t *testing.T) {
	t.Parallel()
	const move = "or move the data to a node that satisfies the constraint: ctl service scale web=0, then ctl volume move --to NODE db"
	for name, tt := range map[string]struct {
		constraints []string
		hasData     bool
		command     string
		evidence    []string
	}{
		"a constraint":    {[]string{"node.hostname!=dev01"}, true, "ctl service update --constraint-rm 'node.hostname!=dev01' web", []string{move}},
		"a missing label": {[]string{"node.labels.disk==ssd"}, true, "ctl node update --label-add disk=ssd dev01", []string{move}},
		"lost data": {nil, false, "ls -A /var/lib/skep/volumes/db/_data", []string{
			"the task starts by itself when the data is back", "to give up the data and start with an empty volume: ctl volume unpin db",
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w, _ := pinnedWorld(t)
				if tt.hasData {
					d := proto.CloneOf(w.Snapshot().Node(num(1)).GetDescription())
					d.Volumes = map[string][]byte{"db": num(90).Bytes()}
					w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(1).Bytes(), Description: d}}})
				}
				w.Create(constrainedWeb("db", tt.constraints...))
				w.Settle(nil)
				for _, line := range tt.evidence {
					w.WantCommand(tt.command, line)
				}
			})
		})
	}
}

func TestExplainAdvisesNoOtherConstraintForTheVolumeOfANodeThatIsDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := pinnedWorld(t)
		w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN})
		w.Create(constrainedWeb("db", "node.hostname!=dev01"))
		w.Settle(nil)
		w.WantCommand("ctl explain dev01", "")
	})
}

// TestOnlyANewPinOffersTheNodeAnID: with an id, a node that misses the disk of the volume would accept the empty directory.
func TestOnlyANewPinOffersTheNodeAnID(t *testing.T) {
	t.Parallel()
	w, _ := pinnedWorld(t)
	onNode := &modelv1.NodeVolume{Name: "db", Id: num(90).Bytes()}
	var offered []byte
	w.SetCallNode(func(_ context.Context, _ id.ID, _ dispatchv1.StreamKind, req, resp proto.Message) error {
		if create, ok := req.(*dispatchv1.CreateVolumeRequest); ok {
			offered, resp.(*dispatchv1.CreateVolumeResponse).Volume = create.GetId(), onNode
		}
		return nil
	})
	create := func() error {
		_, err := w.CreateVolume(w.Ctx(), &controlv1.CreateVolumeRequest{RequestId: newRequestID(), Name: "db", Node: "dev01", Options: map[string]string{"pin": "true"}})
		return err
	}
	if err := create(); err != nil || len(offered) > 0 {
		t.Errorf("a repeated creation: %v, with the id %x; want none", err, offered)
	}
	onNode.Id = nil // the directory of the volume is missing
	w.WantRefusal(create(), errdefs.IsAlreadyExists, "volume db is pinned to node dev01, with other data", "")
}

func TestTheRemovalOfAVolumeSuggestsToWaitForASilentNode(t *testing.T) {
	t.Parallel()
	w, nodes := pinnedWorld(t)
	delete(nodes, 1)
	_, err := w.RemoveVolume(w.Ctx(), &controlv1.RemoveVolumeRequest{RequestId: newRequestID(), Ref: "db"})
	if hint := rpc.HintOf(err); !strings.Contains(hint, "try again when node dev01 answers") || strings.Contains(hint, "unpin") {
		t.Errorf("%v, hint %q; want to wait for the node", err, hint)
	}
}
