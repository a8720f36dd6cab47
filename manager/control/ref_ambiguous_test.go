package control

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestNodesWithOneNameAreListedAndNoneIsRemoved(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Node(2, worker)
	w.Node(3, worker)
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node: num(2).Bytes(), Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN}, Description: &modelv1.NodeDescription{Hostname: "dev03"},
	}}})
	_, err := w.RemoveNode(w.Ctx(), &controlv1.RemoveNodeRequest{RequestId: newRequestID(), Ref: "dev03", Force: true})
	w.WantRefusal(err, errdefs.IsInvalidArgument, "node dev03 is ambiguous (2 matches found)",
		"use the id of one of them: "+num(2).String()+" (dev03, worker, down), "+num(3).String()+" (dev03, worker, ready)")
	if w.snapshot().Node(num(2)) == nil || w.snapshot().Node(num(3)) == nil {
		t.Error("a node was removed, want both")
	}
}

func TestAnAmbiguousPrefixIsAnsweredWithItsMatches(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	web := w.Create(web())
	for _, n := range []byte{21, 22} {
		x, name := num(n).Bytes(), string('a'+rune(n-21))
		w.Task(n, web, 1, 1, taskstate.Running)
		w.Do(opPutUser(&modelv1.User{Id: num(n + 10).Bytes(), Name: name}),
			&logv1.Operation{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{Id: append([]byte{0, 0, 0, 0, 1}, x[5:]...), Spec: &modelv1.ServiceSpec{Name: name}, Removing: n == 22}}})
	}
	snap, zeros := w.snapshot(), strings.Repeat("0", 20)
	tasks := num(21).String() + " (web.1, running), " + num(22).String() + " (web.1, running)"
	_, err := lookup.Service(snap, "00000")
	w.WantRefusal(err, errdefs.IsInvalidArgument, "service 00000 is ambiguous", " (b, being removed)")
	_, err = user(snap, zeros)
	w.WantRefusal(err, errdefs.IsInvalidArgument, "is ambiguous", num(31).String()+" (a), "+num(32).String()+" (b)")
	_, err = lookup.RunningTask(snap, "web.1")
	w.WantRefusal(err, errdefs.IsInvalidArgument, "is ambiguous", tasks)
	for n := range byte(display.MaxNames + 1) {
		w.Node(40+n, worker)
	}
	_, err = w.GetNode(w.Ctx(), &controlv1.GetNodeRequest{Ref: zeros})
	w.WantRefusal(err, errdefs.IsInvalidArgument, "(10 matches found)", "ready), 2 more")
}
