package explain_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// arrange gives node n what the words say: "paused", "drained", "down" and labels.
func (w *world) arrange(n byte, words string) {
	w.Helper()
	node := proto.CloneOf(w.Snapshot().Node(num(n)))
	node.Spec.Labels = make(map[string]string)
	for word := range strings.FieldsSeq(words) {
		switch key, value, _ := strings.Cut(word, "="); word {
		case "paused":
			node.Spec.Availability = modelv1.Availability_AVAILABILITY_PAUSE
		case "drained":
			node.Spec.Availability = modelv1.Availability_AVAILABILITY_DRAIN
		case "down":
			defer w.MarkDown(n, 1)
		default:
			node.Spec.Labels[key] = value
		}
	}
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: node}})
}

func TestExplainSuggestsOnlyWhatLetsANodeTakeTheTask(t *testing.T) {
	t.Parallel()
	const ssd, inspect = "node.labels.disk==ssd", "ctl node inspect --pretty dev01"
	for _, tt := range []struct {
		name              string
		constraints       []string
		memory            int64
		nodes             [3]string
		command, evidence string
	}{
		{name: "a missing label", constraints: []string{ssd}, command: "ctl node update --label-add disk=ssd NODE"},
		{name: "two missing labels", constraints: []string{ssd, "node.labels.zone==a"}, command: "ctl node update --label-add disk=ssd --label-add zone=a NODE"},
		{name: "a node has one of two labels", constraints: []string{ssd, "node.labels.zone==a"}, nodes: [3]string{1: "zone=a"}, command: "ctl node update --label-add disk=ssd dev02"},
		{name: "a label helps on one node", constraints: []string{ssd, "node.hostname==dev03"}, command: "ctl node update --label-add disk=ssd dev03"},
		{name: "a label is not enough", constraints: []string{ssd, "node.hostname==dev09"}, command: inspect},
		{name: "the labels contradict each other", constraints: []string{ssd, "node.labels.disk==hdd"}, command: inspect},
		{name: "the label has other values", constraints: []string{ssd}, nodes: [3]string{"disk=hdd", "disk=hdd", "disk=hdd"}, command: inspect},
		{name: "a shell would change the label", constraints: []string{"node.labels.disk==$(id)"}, command: inspect},
		{name: "a paused node has the label", constraints: []string{ssd}, nodes: [3]string{2: "paused disk=ssd"}, command: "ctl node update --availability active dev03", evidence: "dev03 is paused"},
		{name: "a paused node lacks the label", constraints: []string{ssd}, nodes: [3]string{2: "paused disk=hdd"},
			command: "ctl node update --label-add disk=ssd NODE", evidence: "dev03 is paused, and does not satisfy " + ssd},
		{name: "the second drained node has the label", constraints: []string{ssd}, nodes: [3]string{"drained", "drained disk=ssd"}, command: "ctl node update --availability active dev02"},
		{name: "a drained node is too small", memory: 1 << 40, nodes: [3]string{"drained"}, command: "ctl service update --reserve-memory SIZE web"},
		{name: "the node with the label is too small", constraints: []string{ssd}, memory: 1 << 40, nodes: [3]string{2: "disk=ssd"}, command: "ctl service update --reserve-memory SIZE web"},
		{name: "the node with the label is down", constraints: []string{ssd}, nodes: [3]string{2: "down disk=ssd"}, command: "ctl explain dev03"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 3)
				for i, words := range tt.nodes {
					w.arrange(byte(i+1), words)
				}
				w.ThreeWebs(func(req *controlv1.CreateServiceRequest) {
					req.Template.Placement = &modelv1.Placement{Constraints: tt.constraints}
					req.Template.Reservations = &modelv1.Resources{MemoryBytes: tt.memory}
				})
				w.Settle(nil)
				w.WantCommand(tt.command, tt.evidence)
			})
		})
	}
}

func TestExplainSuggestsStopFirstIfTheOldTaskHasTheHostPort(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		if err := w.SetNetworks(&modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF}); err != nil {
			t.Fatal(err)
		}
		w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
		req := web()
		req.Networks = []*controlv1.NetworkRef{{Ref: "isolated"}}
		req.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1}}
		req.Spec.Update = &modelv1.UpdateConfig{Order: modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST}
		req.Template.HostPorts = []*modelv1.PublishedPort{{Published: 8080, Target: 80}}
		req.Template.Placement = &modelv1.Placement{Constraints: []string{"node.hostname==dev01"}}
		w.Create(req)
		w.Settle(nil)
		if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Image = "alpine:2" }); err != nil {
			t.Fatal(err)
		}
		w.Settle(nil)
		w.WantCommand("ctl service update --update-order stop-first web", "dev01 already uses port 8080")
	})
}

func TestExplainNamesTheLabelOfACorrectedConstraint(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		w.ThreeWebs(func(req *controlv1.CreateServiceRequest) {
			req.Template.Placement = &modelv1.Placement{Constraints: []string{"node.labels.drive==ssd"}}
		})
		w.Settle(nil)
		if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) {
			req.Template.Placement.Constraints[0] = "node.labels.disk==ssd"
		}); err != nil {
			t.Fatal(err)
		}
		w.Settle(nil)
		w.WantCommand("ctl node update --label-add disk=ssd NODE", "dev01 does not satisfy node.labels.disk==ssd")
	})
}

func TestExplainLeadsFromAConstraintOnANewHostNameToTheRenameThatWaits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(2).Bytes(),
			Description: &modelv1.NodeDescription{
				Hostname: "dev02", FeatureLevel: featurelevel.Seventh, Rename: &modelv1.HostRename{Hostname: "new", Services: []string{"db"}},
			}}}})
		w.OneWeb(func(req *controlv1.CreateServiceRequest) {
			req.Template.Placement = &modelv1.Placement{Constraints: []string{"node.hostname==new"}}
		})
		w.Settle(nil)
		w.WantCommand("ctl explain dev02", "")
	})
}
