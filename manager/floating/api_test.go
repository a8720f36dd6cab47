package floating_test

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/controltest"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/floating"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const address = "192.0.2.10"

// A world is a swarm with the control API, and the nodes dev01 and dev02 in 192.0.2.0/24.
type world struct{ *controltest.World }

func newWorld(t *testing.T) world {
	w := world{controltest.NewWorld(t, 2)}
	w.report(1)
	w.report(2)
	w.answerProbes(map[byte]string{2: ""})
	return w
}

func (w world) report(n byte, held ...string) {
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node:   swarmtest.Num(n).Bytes(),
		Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, ObservedAddress: fmt.Sprintf("192.0.2.20%d:4000", n)},
		Description: &modelv1.NodeDescription{
			Hostname: fmt.Sprint("dev0", n), Address: fmt.Sprint("192.0.2.", n), DataAddress: fmt.Sprint("192.0.2.10", n),
			FeatureLevel: featurelevel.Floor, Subnets: []string{"192.0.2.0/24"}, FloatingAddresses: held,
		},
	}}})
}

// answerProbes sets the hardware addresses that nodes find. Other nodes do not answer.
func (w world) answerProbes(found map[byte]string) {
	w.SetCallNode(func(_ context.Context, node id.ID, _ dispatchv1.StreamKind, _, resp proto.Message) error {
		answer, isProbe := resp.(*dispatchv1.ProbeAddressResponse)
		owner, answers := found[node[id.Size-1]]
		if !isProbe || !answers {
			return errdefs.ErrUnavailable
		}
		answer.HardwareAddress = owner
		return nil
	})
}

func (w world) update(req *controlv1.UpdateClusterRequest) error {
	req.RequestId, req.Spec = swarmtest.NewRequestID(), w.Snapshot().Cluster().GetSpec()
	_, err := w.UpdateCluster(w.Ctx(), req)
	return err
}

func (w world) add(text string) error {
	a, err := floatingspec.Parse(text)
	w.must(err)
	return w.update(&controlv1.UpdateClusterRequest{AddAddresses: []*modelv1.FloatingAddress{a}})
}

func (w world) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w world) wantExplanation(ref, want string) {
	w.Helper()
	if got := w.FormatAnswer(ref); !strings.Contains(got, want) {
		w.Errorf("explain %s: got %q, want %q", ref, got, want)
	}
}

func (w world) wantWeakness(want string) {
	w.Helper()
	resp, err := w.CheckSwarm(w.Ctx(), nil)
	w.must(err)
	got := ""
	for _, c := range resp.GetChecks() {
		if c.GetName() == "floating-addresses" && len(c.GetWeaknesses()) > 0 {
			got = c.GetWeaknesses()[0].GetDetail()
		}
	}
	if got != want {
		w.Errorf("got the weakness %q, want %q", got, want)
	}
}

func TestAnAddressThatCannotWorkIsRefused(t *testing.T) {
	w := newWorld(t)
	w.Network("shop", "10.7.0.0/24")
	for text, want := range map[string]string{
		"192.0.2.1,announce=false": "the address of node dev01",
		"192.0.2.102":              "the address of node dev02",
		"192.0.2.202":              "the address of node dev02",
		"192.0.2.0":                "the network address of 192.0.2.0/24",
		"192.0.2.255":              "the broadcast address of 192.0.2.0/24",
		"10.7.0.9,announce=false":  "in the subnet 10.7.0.0/24 of network shop",
		"203.0.113.7":              "no node can announce it: no subnet with the address (2 nodes)",
	} {
		w.WantRefusal(w.add(text), errdefs.IsFailedPrecondition, want, "subnet")
	}
	w.answerProbes(map[byte]string{1: "", 2: "02:00:00:00:00:09"})
	w.WantRefusal(w.add(address), errdefs.IsFailedPrecondition, "another machine has it: 02:00:00:00:00:09 answers node dev02", "announce=false")
	w.answerProbes(nil)
	w.must(w.add(address + ",announce=false"))
	w.WantRefusal(w.add(address), errdefs.IsFailedPrecondition, "the probe on dev01 failed", "ctl explain dev01")
}

func TestANewSwarmWaitsForTheSubnetsOfItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := world{controltest.NewWorld(t, 1)}
		w.answerProbes(map[byte]string{1: ""})
		w.WantRefusal(w.add(address), errdefs.IsFailedPrecondition, "no node can announce it", "subnet")
		added := make(chan error)
		go func() { added <- w.add(address) }()
		synctest.Wait()
		w.report(1)
		w.must(<-added)
	})
}

func TestTheSwarmsOwnAddressIsNotProbed(t *testing.T) {
	w := newWorld(t)
	w.must(w.add(address))
	w.answerProbes(nil)
	w.must(w.add(address + ",constraint=node.hostname==dev02"))
	w.wantExplanation(address, "candidates: dev02\n")
	w.report(2, address)
	w.must(w.update(&controlv1.UpdateClusterRequest{RemoveAddresses: []string{address}}))
	w.wantWeakness("")
	w.must(w.add(address))
}

func TestAddressesOutlastOtherUpdatesAndAreVisibleToTeams(t *testing.T) {
	w := newWorld(t)
	w.must(w.add(address))
	w.must(w.update(&controlv1.UpdateClusterRequest{}))
	resp, err := w.GetCluster(w.Ctx(), nil)
	w.must(err)
	for _, c := range []*modelv1.Cluster{resp.GetCluster(), w.Snapshot().ForTeams([]string{"bank"}).Cluster()} {
		if got := c.GetFloatingAddresses(); len(got) != 1 {
			t.Errorf("got %v, want %s", got, address)
		}
	}
}

func TestAnAddedAddressIsInTheAuditTrail(t *testing.T) {
	w := newWorld(t)
	w.DB.Attribute(func(context.Context) *logv1.Initiator { return &logv1.Initiator{Who: "root", Method: "UpdateCluster"} })
	w.must(w.add(address))
	trail := w.Snapshot().Trail()
	if got, want := string(maps.Collect(trail.After(0))[trail.Last()]), "floating address 192.0.2.10 added"; !strings.Contains(got, want) {
		t.Errorf("got %s, want %q", got, want)
	}
}

func TestStepWritesOnlyChangedCandidates(t *testing.T) {
	w := newWorld(t)
	step := func(want uint64) {
		t.Helper()
		before := w.Snapshot().Index()
		w.must(floating.Step(t.Context(), w.DB))
		if got := w.Snapshot().Index() - before; got != want {
			t.Errorf("got %d entries, want %d", got, want)
		}
	}
	step(0)
	w.must(w.add(address))
	step(0)
	w.MarkDown(1, 1)
	step(1)
	step(0)
	w.wantExplanation(address, "candidates: dev02, dev01 (not ready)")
}

func TestExplainAndCheckFollowTheHolders(t *testing.T) {
	w := newWorld(t)
	web := swarmtest.Web()
	web.Spec.Ports = []*modelv1.PublishedPort{{Published: 8080, Target: 80}}
	service := w.PutService(web).String()
	w.must(w.add(address))
	w.wantExplanation(address, "no ready node holds it")
	w.wantExplanation(service, "web: no ready node holds the floating address "+address)
	w.wantWeakness("no ready node holds it")
	w.report(1, address)
	w.wantExplanation(address, "node dev01 holds it\n  candidates: dev01, dev02")
	w.wantExplanation("dev01", "it holds the floating address "+address)
	w.wantWeakness("")
	w.report(2, address)
	w.wantExplanation(address, "several nodes hold it: dev01, dev02")
	w.wantWeakness("several nodes hold it: dev01, dev02")
	w.MarkDown(1, 1)
	w.wantWeakness("its only ready candidate is dev02")
	w.MarkDown(2, 1)
	w.wantExplanation(address, "no node can announce it\n  not ready (2 nodes)")
	w.must(w.add(address + ",announce=false"))
	w.wantExplanation(address, "none announces it")
	w.wantWeakness("")
}

func TestAHolderThatDoesNotAnswerIsHiddenBesideOneThatDoes(t *testing.T) {
	w := newWorld(t)
	w.must(w.add(address))
	w.report(1, address)
	w.report(2, address)
	w.SetCallNode(func(context.Context, id.ID, dispatchv1.StreamKind, proto.Message, proto.Message) error { return nil })
	w.wantExplanation(address, "several nodes hold it")
	w.SetCallNode(func(_ context.Context, node id.ID, _ dispatchv1.StreamKind, _, _ proto.Message) error {
		if node == swarmtest.Num(2) {
			return errdefs.ErrUnavailable
		}
		return nil
	})
	w.wantExplanation(address, "node dev01 holds it\n  candidates: dev01, dev02 (does not answer)")
	w.wantWeakness("its only ready candidate is dev01")
	resp, err := w.ListNodes(w.Ctx(), &controlv1.ListNodesRequest{})
	w.must(err)
	for _, v := range resp.GetNodes() {
		if got := floatingspec.Holds(v.GetNode(), address); got != v.GetSelf() {
			t.Errorf("got %v, want only dev01 as holder", v)
		}
	}
}

func TestExplainNamesALostHolderAndDrainedCandidates(t *testing.T) {
	w := newWorld(t)
	w.must(w.add(address))
	w.report(2, address)
	w.MarkDown(2, 1)
	w.SetAvailability("dev01", modelv1.Availability_AVAILABILITY_DRAIN)
	for _, want := range []string{"last holder dev02 is not ready", "up to 20s", "ctl explain dev02", "dev01 (drained)"} {
		w.wantExplanation(address, want)
	}
}

func TestTheLossOfTheLastCandidateGivesAWarning(t *testing.T) {
	w := newWorld(t)
	wantWarning := func(got []string, want bool) {
		t.Helper()
		if strings.Contains(fmt.Sprint(got), "no ready candidate is left") != want {
			t.Errorf("got %q, want a warning: %v", got, want)
		}
	}
	label := func(node, value string) []string {
		resp, err := w.UpdateNode(w.Ctx(), &controlv1.UpdateNodeRequest{RequestId: swarmtest.NewRequestID(), Ref: node, LabelsAdd: map[string]string{"e": value}})
		w.must(err)
		return resp.GetWarnings()
	}
	w.Node(3, modelv1.Role_ROLE_WORKER)
	w.report(3)
	w.must(w.add(address + ",constraint=node.labels.e!=no"))
	wantWarning(label("dev01", "no"), false)
	wantWarning(label("dev02", "no"), false)
	wantWarning(label("dev03", "no"), true)
	wantWarning(label("dev03", "yes"), false)
	resp, err := w.RemoveNode(w.Ctx(), &controlv1.RemoveNodeRequest{RequestId: swarmtest.NewRequestID(), Ref: "dev03", Force: true})
	w.must(err)
	wantWarning(resp.GetWarnings(), true)
}

func TestOnlyTheOptionsOfARepeatedAddressAreChecked(t *testing.T) {
	w := newWorld(t)
	w.must(w.add(address))
	w.Network("shop", "192.0.2.8/29")
	w.must(w.add(address))
	w.WantRefusal(w.add(address+",constraint=node.labels.e==1"), errdefs.IsFailedPrecondition, "excluded by", "change the constraint")
}
