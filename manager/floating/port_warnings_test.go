package floating_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/floating"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// edgeWorld returns a swarm in which only the worker dev03 may hold the address.
func edgeWorld(t *testing.T) world {
	w := newWorld(t)
	w.Node(3, modelv1.Role_ROLE_WORKER)
	w.report(3)
	w.answerProbes(map[byte]string{3: ""})
	w.must(w.add(address + ",constraint=node.hostname==dev03"))
	return w
}

// wantPortWarnings compares the warnings about port 80 with texts such as "admin is now open", in any order.
func (w world) wantPortWarnings(warnings []string, want ...string) {
	w.Helper()
	var got []string
	for _, text := range warnings {
		if change, _, found := strings.Cut(text, " at the floating address "+address); found && strings.Contains(text, "ctl explain "+address) {
			got = append(got, strings.TrimPrefix(change, "port 80 of service "))
		}
	}
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		w.Errorf("got %q, want %q", warnings, want)
	}
}

func (w world) updateEdge(req *controlv1.UpdateNodeRequest) []string {
	w.Helper()
	req.RequestId, req.Ref = swarmtest.NewRequestID(), "dev03"
	resp, err := w.UpdateNode(w.Ctx(), req)
	w.must(err)
	return resp.GetWarnings()
}

// createWeb creates the service web with the host port 80.
func (w world) createWeb() []string {
	w.Helper()
	req := swarmtest.Web()
	req.Template.HostPorts = []*modelv1.PublishedPort{{Published: 80, Target: 80}}
	req.Template.Networks = []*modelv1.NetworkMembership{{Network: w.Network("web").Bytes()}}
	resp, err := w.CreateService(w.Ctx(), req)
	w.must(err)
	return resp.GetWarnings()
}

// constrainWeb starts an update of the service web.
func (w world) constrainWeb(constraint string) []string {
	w.Helper()
	v := w.View("web")
	template := proto.CloneOf(v.GetTemplate())
	template.Placement = &modelv1.Placement{Constraints: []string{constraint}}
	resp, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{
		RequestId: swarmtest.NewRequestID(), Ref: "web", Version: v.GetService().GetMeta().GetVersion(), Spec: v.GetService().GetSpec(), Template: template,
	})
	w.must(err)
	return resp.GetWarnings()
}

func (w world) completeWebUpdate() {
	svc := proto.CloneOf(w.View("web").GetService())
	svc.Current, svc.Update, svc.Meta = svc.GetTarget(), nil, nil
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
}

func TestALabelThatOpensOrClosesAPortGetsAWarning(t *testing.T) {
	w := edgeWorld(t)
	w.publish("admin", "node.labels.admin==true")
	w.wantPortWarnings(w.updateEdge(&controlv1.UpdateNodeRequest{LabelsAdd: map[string]string{"admin": "true"}}), "admin is now open")
	w.wantPortWarnings(w.updateEdge(&controlv1.UpdateNodeRequest{LabelsAdd: map[string]string{"rack": "1"}}))
	w.wantPortWarnings(w.updateEdge(&controlv1.UpdateNodeRequest{LabelsRm: []string{"admin"}}), "admin is now closed")
}

func TestANewRoleGetsItsWarningBeforeItTakesEffect(t *testing.T) {
	w := edgeWorld(t)
	w.publish("admin", "node.role==manager")
	w.wantPortWarnings(w.updateEdge(&controlv1.UpdateNodeRequest{Role: modelv1.Role_ROLE_MANAGER.Enum()}), "admin is now open")
	w.wantPortWarnings(w.updateEdge(&controlv1.UpdateNodeRequest{Role: modelv1.Role_ROLE_WORKER.Enum()}), "admin is now closed")
}

func TestOnlyTheRemovalOfADeadAndDrainedNodeClosesAPort(t *testing.T) {
	w := edgeWorld(t)
	w.publish("proxy")
	before := w.Snapshot()
	w.wantPortWarnings(w.updateEdge(&controlv1.UpdateNodeRequest{Availability: modelv1.Availability_AVAILABILITY_PAUSE.Enum()}))
	w.wantPortWarnings(w.updateEdge(&controlv1.UpdateNodeRequest{Availability: modelv1.Availability_AVAILABILITY_DRAIN.Enum()}))
	w.MarkDown(3, 1)
	w.wantPortWarnings(floating.PortWarnings(before, w.Snapshot()))
	resp, err := w.RemoveNode(w.Ctx(), &controlv1.RemoveNodeRequest{RequestId: swarmtest.NewRequestID(), Ref: "dev03", Force: true})
	w.must(err)
	w.wantPortWarnings(resp.GetWarnings(), "proxy is now closed")
}

func TestAnUpdateAndItsRollbackWarnOfPortsButANewServiceDoesNot(t *testing.T) {
	w := edgeWorld(t)
	w.wantPortWarnings(w.createWeb())
	w.wantPortWarnings(w.constrainWeb("node.hostname==dev01"), "web is now closed")
	resp, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{RequestId: swarmtest.NewRequestID(), Ref: "web", Rollback: true})
	w.must(err)
	w.wantPortWarnings(resp.GetWarnings(), "web is now open")
}

func TestOnlyTheChangesThatBeginOrEndAConflictGetWarnings(t *testing.T) {
	w := edgeWorld(t)
	w.publish("proxy")
	conflict := []string{"proxy is now shared with another service", "web is now shared with another service"}
	w.wantPortWarnings(w.createWeb(), conflict...)
	w.wantPortWarnings(w.constrainWeb("node.hostname==dev03"))
	w.completeWebUpdate()
	w.wantPortWarnings(w.constrainWeb("node.hostname==dev01"), "proxy is now open", "web is now closed")
	w.completeWebUpdate()
	w.wantPortWarnings(w.constrainWeb("node.hostname!=dev01"), conflict...)
}

func TestAPortWarningDoesNotNameAForeignService(t *testing.T) {
	w := edgeWorld(t)
	w.publish("bank")
	w.putTeam("shop")
	before := w.Snapshot().ForTeams([]string{"shop"})
	w.publish("shop")
	w.wantPortWarnings(floating.PortWarnings(before, w.Snapshot().ForTeams([]string{"shop"})),
		"shop is now shared with another service", "port 80 of a service outside your teams is now shared with another service")
}

func TestPortWarningsHaveALimit(t *testing.T) {
	w := edgeWorld(t)
	before := w.Snapshot()
	for i := range 13 {
		w.publish(fmt.Sprint("proxy", i))
	}
	if got := floating.PortWarnings(before, w.Snapshot()); len(got) != 11 || !strings.Contains(got[10], "left out: 3") {
		t.Errorf("got %q, want 10 warnings and the number of the others", got)
	}
}

func TestAPortThatChangesItsModeStaysOpenWithoutAWarning(t *testing.T) {
	t.Parallel()
	w := edgeWorld(t)
	w.createWeb()
	for range 2 {
		req := w.Edit("web", func(r *controlv1.UpdateServiceRequest) {
			r.Spec.Ports, r.Template.HostPorts = r.GetTemplate().GetHostPorts(), r.GetSpec().GetPorts()
		}).GetUpdateService()
		req.RequestId, req.Version = swarmtest.NewRequestID(), w.View("web").GetService().GetMeta().GetVersion()
		resp, err := w.UpdateService(w.Ctx(), req)
		w.must(err)
		w.wantPortWarnings(resp.GetWarnings())
		w.completeWebUpdate()
	}
}
