package dispatch

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/proto"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// largeAssignments returns a set of n tasks, each with a template of a megabyte.
func largeAssignments(n byte, complete bool) *dispatchv1.Assignments {
	a := &dispatchv1.Assignments{History: []byte("h"), Index: 7, Confirmed: true, Complete: complete, Drop: [][]byte{{99}}, DropObjects: []*dispatchv1.ObjectRef{{Number: 1}},
		Networks: &dispatchv1.NetworkState{
			DataPath: &dispatchv1.DataPath{Number: 1}, Networks: []*dispatchv1.Network{{Name: "web"}}, Peers: []*dispatchv1.NetworkPeer{{Number: 2}},
			Services: []*dispatchv1.NetworkService{{Name: "api"}}, ChangedAt: 5,
		}}
	for i := range n {
		a.Templates = append(a.Templates, &dispatchv1.Template{Service: []byte{i}, Template: &modelv1.TaskTemplate{
			Container: &modelv1.ContainerSpec{Env: []string{string(bytes.Repeat([]byte("x"), 1<<20))}},
		}})
		a.Put = append(a.Put, &dispatchv1.Assignment{Task: []byte{i}, Service: []byte{i}})
		a.Networks.Tasks = append(a.Networks.Tasks, &dispatchv1.NetworkTask{Task: []byte{i}})
	}
	return a
}

func TestALargeAssignmentSetIsSentInParts(t *testing.T) {
	t.Parallel()
	resp := &dispatchv1.SessionResponse{Parameters: &dispatchv1.SessionParameters{Lease: 1}, Heartbeat: 3, Assignments: largeAssignments(10, true)}
	messages := divideResponse(proto.CloneOf(resp))
	if len(messages) < 3 {
		t.Fatalf("%d messages for 10 MiB, want at least 3", len(messages))
	}
	got := &dispatchv1.Assignments{}
	for i, m := range messages {
		last := i == len(messages)-1
		if size := proto.Size(m); size > 5<<20 {
			t.Errorf("message %d has %d bytes", i, size)
		}
		if (m.GetAssignments() != nil) != last || (m.GetAssignmentsPart() != nil) == last || m.GetAssignments().GetComplete() != last {
			t.Errorf("message %d of %d: only the last one may have assignments, and complete", i, len(messages))
		}
		if (m.GetParameters() != nil) != (i == 0) {
			t.Errorf("message %d: the session parameters belong to the first message", i)
		}
		proto.Merge(got, m.GetAssignmentsPart())
		proto.Merge(got, m.GetAssignments())
	}
	// Merge appends the history, and each part has it.
	got.History = resp.GetAssignments().GetHistory()
	if !proto.Equal(got, resp.GetAssignments()) {
		t.Error("the merged parts differ from the assignments")
	}
}

// TestTemplateAndNetworkComeBeforeTheTask matters because an agent applies each part of an
// increment at once.
func TestTemplateAndNetworkComeBeforeTheTask(t *testing.T) {
	t.Parallel()
	known, networks := map[string]bool{}, 0
	messages := divideResponse(&dispatchv1.SessionResponse{Assignments: largeAssignments(10, false)})
	for _, m := range messages {
		for _, tpl := range m.GetAssignments().GetTemplates() {
			known[string(tpl.GetService())] = true
		}
		networks += len(m.GetAssignments().GetNetworks().GetTasks())
		for _, a := range m.GetAssignments().GetPut() {
			if !known[string(a.GetService())] || networks != 10 {
				t.Errorf("task %d comes before its template or its network", a.GetTask())
			}
		}
	}
	if len(messages) < 3 || len(known) != 10 || len(messages[len(messages)-1].GetAssignments().GetDrop()) != 1 {
		t.Errorf("%d messages with %d templates, want several with all 10 and the drop at the end", len(messages), len(known))
	}
}

func TestManySessionsAreReportedInParts(t *testing.T) {
	t.Parallel()
	req := &dispatchv1.RelayRequest{Complete: true, Clock: 5, Sequence: 9}
	for i := range byte(10) {
		req.Liveness = append(req.Liveness, &dispatchv1.Liveness{Node: []byte{i}, ObservedAddress: string(bytes.Repeat([]byte("x"), 1<<20))})
	}
	messages, nodes := divideRelay(proto.CloneOf(req)), 0
	for i, m := range messages {
		last := i == len(messages)-1
		if m.GetComplete() != last || (m.GetSequence() != 0) != last {
			t.Errorf("message %d of %d: only the last completes the set and has reports", i, len(messages))
		}
		nodes += len(m.GetLiveness())
	}
	if len(messages) < 3 || nodes != 10 || messages[0].GetClock() != 5 {
		t.Errorf("%d messages with %d sessions, clock %d first", len(messages), nodes, messages[0].GetClock())
	}
}
