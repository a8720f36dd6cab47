package nodefault_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/nodefault/nodefaulttest"
	"github.com/skep-project/skep/internal/sickness"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var now = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

const (
	pressure = modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE
	behind   = modelv1.NodeConditionType_NODE_CONDITION_TYPE_ASSIGNMENTS_BEHIND
	hungDisk = modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_UNRESPONSIVE
)

func conditions(kinds ...modelv1.NodeConditionType) (all []*modelv1.NodeCondition) {
	for _, kind := range kinds {
		all = append(all, &modelv1.NodeCondition{Type: kind})
	}
	return all
}

func TestEachRowIsComplete(t *testing.T) {
	t.Parallel()
	snakeCase, seen := regexp.MustCompile(`^[a-z]+(_[a-z]+)*$`), map[nodefault.Code]bool{}
	for _, row := range nodefault.Rows() {
		if !snakeCase.MatchString(string(row.Code)) || seen[row.Code] {
			t.Errorf("the code %q is not snake_case, or two rows have it", row.Code)
		}
		seen[row.Code] = true
		v, f := nodefaulttest.Example(t, row, now)
		if slices.Contains([]string{f.Name, f.Meaning, f.Text, f.Command}, "") {
			t.Errorf("%s: got %+v and %+v, want a name, a meaning, a text and a command", row.Code, *row, f.Details)
		}
		refuses := row.Effect != nodefault.NoEffect && row.Effect != nodefault.SecondChoiceWithNetworks
		if refuses && nodefault.Restricting(v.GetNode(), row.Effect) == row && (row.Refusal.One == "" || row.Refusal.Many == "") {
			t.Errorf("%s keeps tasks away, but has no refusal", row.Code)
		}
		if listed := len(nodefault.Conditions(v.GetNode())) > 0; listed != row.IsCondition() {
			t.Errorf("%s: listed as a condition: %v, but IsCondition is %v", row.Code, listed, row.IsCondition())
		}
	}
}

func TestEachTypeOfConditionHasARow(t *testing.T) {
	t.Parallel()
	for number, name := range modelv1.NodeConditionType_name {
		if !slices.ContainsFunc(nodefault.Rows(), func(r *nodefault.Row) bool { return int32(r.Stored) == number }) {
			t.Errorf("%s has no row", name)
		}
	}
}

func TestOnlyCausesAndCurrentReportsAreFaults(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, want string
		edit       func(*modelv1.Node, *nodefault.Swarm)
	}{
		{"a healthy node", "", func(*modelv1.Node, *nodefault.Swarm) {}},
		{"a drained node", "", func(n *modelv1.Node, _ *nodefault.Swarm) {
			n.Spec.Availability = modelv1.Availability_AVAILABILITY_DRAIN
		}},
		{"the last reports of a node that is down", "down", func(n *modelv1.Node, _ *nodefault.Swarm) {
			n.Status = &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, Conditions: conditions(pressure)}
		}},
		{"a node that can be down because of its clock", "down wrong_clock", func(n *modelv1.Node, _ *nodefault.Swarm) {
			n.Status = &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, ClockAhead: int64(200 * time.Hour)}
		}},
		{"a short loss of contact, which must not end an alert", "no_contact disk_pressure", func(n *modelv1.Node, _ *nodefault.Swarm) {
			n.Status = &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_UNKNOWN, LostSince: 1, Conditions: conditions(pressure)}
		}},
		{"a node that is down because of its certificate", "certificate_expired down", func(n *modelv1.Node, s *nodefault.Swarm) {
			n.Status.State, s.Clock = modelv1.NodeState_NODE_STATE_DOWN, now.Add(100*time.Hour)
		}},
		{"a node that is not accepted, and so has not connected", "awaits_approval", func(n *modelv1.Node, _ *nodefault.Swarm) {
			n.Membership, n.Status = modelv1.Membership_MEMBERSHIP_PENDING, nil
		}},
		{"a revoked node that has asked for a certificate", "awaits_approval", func(n *modelv1.Node, _ *nodefault.Swarm) {
			n.Revoked, n.Wait = 1, &modelv1.RenewalWait{}
		}},
		{"a hung disk and its consequence", "disk_unresponsive", func(n *modelv1.Node, _ *nodefault.Swarm) { n.Status.Conditions = conditions(behind, hungDisk) }},
		{"log time that is ahead of the clock", "", func(_ *modelv1.Node, s *nodefault.Swarm) { s.LogTimeAhead = 1000 * time.Hour }},
		{"an old agent if the level of the swarm is not known", "", func(n *modelv1.Node, _ *nodefault.Swarm) { n.Description.FeatureLevel = 0 }},
	} {
		in := nodefault.Input{Node: nodefaulttest.Healthy(now).GetNode(), Swarm: nodefault.Swarm{Clock: now}}
		tt.edit(in.Node, &in.Swarm)
		var codes []string
		for _, f := range nodefault.Of(in) {
			codes = append(codes, string(f.Code))
		}
		if got := strings.Join(codes, " "); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestCommandsDoNotContainAHostNameThatAShellWouldExpand(t *testing.T) {
	t.Parallel()
	for _, row := range nodefault.Rows() {
		v, _ := nodefaulttest.Example(t, row, now)
		v.Node.Description.Hostname = "w3$(true)"
		for _, f := range nodefault.Of(nodefault.Input{Node: v.GetNode(), Manager: v.GetManager(), Swarm: nodefault.Swarm{Clock: now}}) {
			if strings.Contains(f.Command, "$") {
				t.Errorf("%s: got the command %q", f.Code, f.Command)
			}
		}
	}
}

func TestConditionsKeepTheirReleasedNamesAndOrder(t *testing.T) {
	t.Parallel()
	n := nodefaulttest.Healthy(now).GetNode()
	n.Description.NetworkFault, n.Status.Conditions = "no VXLAN", conditions(behind, hungDisk, 99)
	n.Status.UnresponsiveTasks = []*modelv1.UnresponsiveTask{{Cause: sickness.Shim}}
	const want = "assignments behind, disk unresponsive, 99, network unavailable, tasks unresponsive: disk"
	if got := nodefault.ConditionNames(nodefault.Conditions(n)); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestANodeWithoutAKnownNameIsNamedByItsID(t *testing.T) {
	t.Parallel()
	known, removed := id.ID{0: 1}, id.ID{0: 2}
	s := nodefault.Swarm{NodeName: func(x id.ID) string { return map[id.ID]string{known: "dev01"}[x] }}
	if got, want := s.NameOf(known)+" "+s.NameOf(removed)+" "+(nodefault.Swarm{}).NameOf(known), "dev01 "+removed.Short()+" "+known.Short(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestACheckWithTwoProblemsIsNamedOnce(t *testing.T) {
	t.Parallel()
	n := &modelv1.Node{Description: &modelv1.NodeDescription{HostProblems: []*modelv1.HostProblem{
		{Check: "firewall", Broken: true}, {Check: "routing", Broken: true, Message: "a"}, {Check: "routing", Broken: true, Message: "b"},
	}}}
	faults := nodefault.Of(nodefault.Input{Node: n})
	f := faults[slices.IndexFunc(faults, func(f nodefault.Fault) bool { return f.Code == nodefault.HostCheckFailed })]
	if !strings.HasSuffix(f.Text, ": firewall, routing") || len(f.Evidence) != 3 {
		t.Errorf("got %q with the evidence %q, want each check once and all three problems", f.Text, f.Evidence)
	}
}
