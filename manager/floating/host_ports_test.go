package floating_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// publish stores a service with the host port 80.
func (w world) publish(name string, constraints ...string) id.ID {
	req := swarmtest.Web()
	req.Spec.Name, req.Template.Placement = name, &modelv1.Placement{Constraints: constraints}
	req.Template.HostPorts = []*modelv1.PublishedPort{{Published: 80, Target: 80}}
	if name != "hostnet" {
		req.Template.Networks = []*modelv1.NetworkMembership{{Network: w.Network("net-" + name).Bytes()}}
	}
	return w.PutService(req)
}

// putTeam stores a team that owns the service with the same name.
func (w world) putTeam(name string, constraints ...string) {
	team, spec := id.New().Bytes(), &modelv1.TeamSpec{Name: name, Stacks: []string{name}, Constraints: constraints}
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutTeam{PutTeam: &modelv1.Team{Id: team, Spec: spec}}},
		&logv1.Operation{Op: &logv1.Operation_Claim{Claim: &modelv1.Claim{Kind: store.ClaimTeamStack, Key: name, Owner: team}}})
}

// describe changes what node n reports.
func (w world) describe(n byte, subnet string, held ...string) {
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node: swarmtest.Num(n).Bytes(), Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
		Description: &modelv1.NodeDescription{Hostname: fmt.Sprint("dev0", n), FeatureLevel: featurelevel.Floor, Subnets: []string{subnet}, FloatingAddresses: held},
	}}})
}

func TestAnAddressForwardsAHostPortOnlyToAServiceThatMayRunOnAHolder(t *testing.T) {
	const first, second, notFirst, otherLAN = "node.hostname==dev01", "node.hostname==dev02", "node.hostname!=dev01", "node.hostname==dev03"
	const onFirst, unannounced = ",constraint=" + first, ",announce=false"
	type services map[string][]string
	for name, c := range map[string]struct {
		options  string
		services services
		want     string
	}{
		"without constraints":                    {"", services{"a": nil}, "a"},
		"on a holder":                            {onFirst, services{"a": {first}}, "a"},
		"on a holder or elsewhere":               {onFirst, services{"a": nil}, "a"},
		"only on other nodes":                    {onFirst, services{"a": {notFirst}}, ""},
		"only in another subnet":                 {"", services{"a": {otherLAN}}, ""},
		"on no node":                             {"", services{"a": {first, second}}, ""},
		"in the network of the hosts":            {"", services{"hostnet": nil}, ""},
		"beside an internal service":             {onFirst, services{"a": nil, "b": {notFirst}}, "a"},
		"beside one that runs only on a holder":  {onFirst, services{"a": nil, "b": {first}}, ""},
		"beside one on another holder":           {"", services{"a": {first}, "b": {second}}, ""},
		"beside another one without constraints": {onFirst, services{"a": nil, "b": nil}, ""},
		"beside one whose node lacks the subnet": {"", services{"a": {first}, "b": {otherLAN}}, ""},
		"unannounced":                            {unannounced, services{"a": nil}, ""},
	} {
		w := newWorld(t)
		w.Node(3, modelv1.Role_ROLE_WORKER)
		w.describe(3, "10.7.0.0/24")
		w.MarkDown(1, 1) // the health of a node has no influence
		ids := map[string]id.ID{}
		for service, constraints := range c.services {
			ids[service] = w.publish(service, constraints...)
		}
		a, err := floatingspec.Parse(address + c.options)
		w.must(err)
		got, decision := "", floating.HostPortsOf(w.Snapshot(), a)
		for service, x := range ids {
			if len(decision.Forwarded(x, w.Snapshot().Revision(x, 1))) > 0 {
				got += service
			}
		}
		if got != c.want {
			t.Errorf("%s: the port leads to %q, want %q", name, got, c.want)
		}
	}
}

func TestTheConstraintsOfATeamKeepAHostPortInternal(t *testing.T) {
	for constraint, want := range map[string]floating.Reach{"node.hostname==dev01": floating.Forwarded, "node.hostname==dev02": floating.Internal} {
		w := newWorld(t)
		x := w.publish("shop")
		w.putTeam("shop", constraint)
		a := &modelv1.FloatingAddress{Address: address, Constraints: []string{"node.hostname==dev01"}}
		if got := floating.HostPortsOf(w.Snapshot(), a).Reach(x, w.Snapshot().Revision(x, 1)); got != want {
			t.Errorf("with %s: got the reach %d, want %d", constraint, got, want)
		}
	}
}

func TestATeamLearnsOfAForeignRivalButNotOfItsName(t *testing.T) {
	w := newWorld(t)
	w.must(w.add(address))
	w.publish("shop")
	w.publish("bank")
	w.putTeam("shop")
	server, err := w.ForTeams(w.Ctx(), []string{"shop"}, false)
	w.must(err)
	resp, err := server.(controlv1.ControlServer).Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: address})
	w.must(err)
	if got := fmt.Sprint(resp); !strings.Contains(got, "the same port: a service outside your teams") || strings.Contains(got, "bank") {
		t.Errorf("got %s, want the conflict without the name of the rival", got)
	}
}

func TestExplainTellsWhatAnAddressDoesWithHostPorts(t *testing.T) {
	w := newWorld(t)
	w.must(w.add(address))
	w.report(1, address)
	proxy := w.publish("proxy", "node.hostname==dev02")
	w.publish("admin", "node.labels.internal==true")
	w.publish("hostnet")
	w.wantExplanation(address, "port 80 of service admin is closed\n  the constraints of the service do not allow")
	w.wantExplanation(address, "port 80 of service hostnet is closed\n  the service uses the network of the hosts")
	w.wantExplanation(address, "port 80 of service proxy is refused, because the service has no running task")
	w.Task(20, proxy, 1, 2, taskstate.Running)
	w.wantExplanation(address, "port 80 of service proxy is served, also through nodes without a task")
	if got := w.FormatAnswer(proxy.String()); strings.Contains(got, "port 80") {
		t.Errorf("got %q, want no finding about a port that works", got)
	}
	rival := w.publish("rival", "node.hostname==dev01")
	const conflict = "\n  these services publish the same port: rival\n"
	for _, ref := range []string{address, proxy.String()} {
		w.wantExplanation(ref, "port 80 of service proxy is refused, because the holder dev01 has no running task"+conflict)
	}
	w.Task(21, rival, 1, 1, taskstate.Running)
	for _, ref := range []string{address, proxy.String()} {
		w.wantExplanation(ref, "port 80 of service proxy is not forwarded to other nodes"+conflict)
	}
	w.must(w.add(address + ",announce=false"))
	if got := w.FormatAnswer(address); strings.Contains(got, "port 80") {
		t.Errorf("got %q, want no finding about a port at an unannounced address", got)
	}
}

func TestBelowTheFloorExplainNamesThePortsThatTheRiseOpens(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.add(address))
	w.report(1, address)
	w.Task(20, w.publish("proxy", "node.hostname==dev02"), 1, 2, taskstate.Running)
	w.ReopenBelowFloor(featurelevel.Floor - 1)
	w.wantExplanation(address, "port 80 of service proxy is not forwarded yet, but will be served at feature level 6")
}
