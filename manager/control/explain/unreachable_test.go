package explain_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// newNetworkWorld returns four nodes and the network front. In it, web runs on dev01 and db on dev02. change edits web.
func newNetworkWorld(t *testing.T, change func(*controlv1.CreateServiceRequest)) *world {
	t.Helper()
	return newNetworkWorldWith(t, taskstate.Running, change)
}

// newNetworkWorldWith is newNetworkWorld with a state for the task of web.
func newNetworkWorldWith(t *testing.T, stateOfWeb modelv1.TaskState, change func(*controlv1.CreateServiceRequest)) *world {
	t.Helper()
	w := newHandoverWorld(t, 4)
	front := w.Network("front", "10.0.1.0/24")
	for i, name := range []string{"web", "db"} {
		n, req, state := byte(i+1), web(), taskstate.Running
		req.Spec.Name, req.Template.Networks = name, []*modelv1.NetworkMembership{{Network: front.Bytes()}}
		if name == "web" {
			change(req)
			state = stateOfWeb
		}
		w.Do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
			Id: num(10 + n).Bytes(), Service: w.PutService(req).Bytes(), Revision: 1, Slot: 1, Node: num(n).Bytes(), Desired: taskstate.Running,
			Attachments: []*modelv1.Attachment{{Network: front.Bytes(), Address: []byte{10, 0, 1, 10 + n}}},
		}}}, &logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
			Task: num(10 + n).Bytes(), Node: num(n).Bytes(), Status: &modelv1.TaskStatus{State: state},
		}}})
	}
	return w
}

func (w *world) setDataPathFault(n byte, fault *modelv1.DataPathFault) {
	w.Observe(n, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, DataPathFault: fault})
}

func (w *world) breakPair(a, b byte) {
	for n, peer := range map[byte]byte{a: b, b: a} {
		w.setDataPathFault(n, &modelv1.DataPathFault{LostPeers: []*modelv1.DataPathFault_Peer{{Node: num(peer).Bytes(), Hostname: fmt.Sprint("dev0", peer)}}})
	}
}

var port80 = &modelv1.PublishedPort{Published: 80, Target: 80}

func publishing(ports ...*modelv1.PublishedPort) func(*controlv1.CreateServiceRequest) {
	return func(req *controlv1.CreateServiceRequest) { req.Spec.Ports = ports }
}

func TestExplainNamesOnlyTheLostNodesThatConcernAService(t *testing.T) {
	t.Parallel()
	const lost = "web.1: it runs, but cannot exchange packets with node "
	for name, tt := range map[string]struct {
		ports []*modelv1.PublishedPort
		fault func(*world)
		want  []string
	}{
		"the peer runs a task of its network": {nil, func(w *world) { w.breakPair(1, 2) },
			[]string{lost + "dev02", "web.1 on dev01", "dev02 runs db.1 in the same network", "dev02: it cannot exchange packets with dev01", "next: ctl network check"}},
		"the peer is unreachable": {nil, func(w *world) { w.setDataPathFault(2, &modelv1.DataPathFault{Unreachable: true}) },
			[]string{lost + "dev02", "dev02: other nodes cannot reach it"}},
		"the peer publishes its port":    {[]*modelv1.PublishedPort{port80}, func(w *world) { w.breakPair(1, 3) }, []string{lost + "dev03", "publishes a port on dev03"}},
		"the peer has nothing for it":    {nil, func(w *world) { w.breakPair(1, 3) }, nil},
		"the pair has none of its tasks": {[]*modelv1.PublishedPort{port80}, func(w *world) { w.breakPair(2, 3) }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newNetworkWorld(t, publishing(tt.ports...))
			tt.fault(w)
			for _, ref := range []string{"web", "web.1"} {
				if w.wantAnswer(ref, tt.want...); tt.want == nil && w.FormatAnswer(ref) != "" {
					t.Errorf("explain %s: got\n%s\nwant no finding", ref, w.FormatAnswer(ref))
				}
			}
		})
	}
}

func TestExplainNamesAFaultOfTheDataPathAlsoForATaskThatDoesNotRun(t *testing.T) {
	t.Parallel()
	const lost = "web.1: it cannot exchange packets with node dev02"
	unreachable := &modelv1.DataPathFault{Unreachable: true}
	for name, tt := range map[string]struct {
		fault func(*world)
		want  string
	}{
		"a broken pair":           {func(w *world) { w.breakPair(1, 2) }, lost},
		"the peer is unreachable": {func(w *world) { w.setDataPathFault(2, unreachable) }, lost},
		"its node is unreachable": {func(w *world) { w.setDataPathFault(1, unreachable) }, "web.1: its node dev01 is not reachable from other nodes"},
	} {
		for state, symptom := range map[modelv1.TaskState]string{taskstate.Starting: "is not healthy yet", taskstate.Failed: "the next task starts in"} {
			t.Run(name+", "+taskstate.Name(state), func(t *testing.T) {
				t.Parallel()
				w := newNetworkWorldWith(t, state, publishing())
				tt.fault(w)
				for _, ref := range []string{"web", "web.1"} {
					w.wantAnswer(ref, tt.want, symptom, "next: ctl network check")
				}
			})
		}
	}
}

func TestExplainDoesNotBlameThePeersOfAnUnreachableNode(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t, publishing())
	const silent, noPing, routes = "dev02 (192.0.2.2) has not answered yet", "dev03 (192.0.2.3) does not answer a ping to 10.0.1.9", "the router's routes to dev02 (192.0.2.2) are incomplete"
	w.SetCallNode(func(_ context.Context, _ id.ID, _ dispatchv1.StreamKind, _, resp proto.Message) error {
		if check, ok := resp.(*localv1.CheckNetworkResponse); ok {
			check.Faults = []string{silent, noPing, routes}
			for _, n := range []byte{2, 3} {
				check.Links = append(check.Links, &localv1.NetworkLink{Node: w.Snapshot().Node(num(n)).GetNumber(), Address: fmt.Sprint("192.0.2.", n)})
			}
		}
		return nil
	})
	w.wantAnswer("web", silent, noPing, routes) // before the verdict, only the check shows the fault
	w.setDataPathFault(1, &modelv1.DataPathFault{Unreachable: true})
	for _, ref := range []string{"web", "dev01"} {
		w.wantAnswer(ref, "dev01: other nodes cannot reach it", routes)
		if got := w.FormatAnswer(ref); strings.Contains(got, silent) || strings.Contains(got, noPing) {
			t.Errorf("explain %s: got\n%s\nwant no line about the silence of a healthy node", ref, got)
		}
	}
}

func TestExplainNamesThePublishedTasksThatTheHolderOfAnAddressDoesNotReach(t *testing.T) {
	t.Parallel()
	const address = "192.0.2.100"
	const lost, held = address + ": its holder dev03 cannot exchange packets with node dev01, which runs web.1", address + ": node dev03 holds it"
	onHost := func(req *controlv1.CreateServiceRequest) { req.Template.HostPorts = []*modelv1.PublishedPort{port80} }
	for name, tt := range map[string]struct {
		change func(*controlv1.CreateServiceRequest)
		peer   byte
		want   string
	}{
		"a port on every node": {publishing(port80), 1, lost},
		"a host port":          {onHost, 1, lost},
		"a task without ports": {publishing(port80), 2, held},
		"a node without tasks": {publishing(port80), 4, held},
	} {
		w := newNetworkWorld(t, tt.change)
		w.breakPair(3, tt.peer)
		holder := proto.CloneOf(w.Snapshot().Node(num(3)))
		holder.Description.FloatingAddresses, holder.Description.Subnets = []string{address}, []string{"192.0.2.0/24"}
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
			Node: holder.GetId(), Status: holder.GetStatus(), Description: holder.GetDescription(),
		}}})
		if _, err := w.DB.Update(w.Ctx(), nil, func(tx *store.Tx) error {
			c := proto.CloneOf(tx.Cluster())
			c.FloatingAddresses = []*modelv1.FloatingAddress{{Address: address, Candidates: [][]byte{holder.GetId()}}}
			return tx.PutCluster(c)
		}); err != nil {
			t.Fatal(err)
		}
		resp, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: address})
		got := slices.DeleteFunc(resp.GetFindings(), func(f *controlv1.Finding) bool {
			return !strings.Contains(f.GetCause(), "its holder") && f.GetCause() != held
		})
		if err != nil || len(got) == 0 || got[0].GetCause() != tt.want {
			t.Errorf("%s: got %v, %v; want first %q", name, got, err, tt.want)
		}
		if tt.want == lost {
			w.wantAnswer("web", "cannot exchange packets with node dev03")
		}
	}
}
