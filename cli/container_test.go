package cli_test

import (
	"strings"
	"testing"
	"time"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestContainerPruneAsksForConfirmation(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, answer string
		args         string
		code         int
		out          string
		left         int
		stderr       []string
	}{
		{"yes", "y\n", "container prune", 0, "ct-one\nct-two\n", 0, []string{"ct-one", "nginx:alpine", "running", "stopped", "stop and remove these 2 containers? [y/N]"}},
		{"only a line end", "\n", "container prune", 1, "", 2, []string{"not confirmed", "ctl container prune --force"}},
		{"no answer", "", "container prune", 1, "", 2, []string{"not confirmed"}},
		{"no question", "", "container prune -f", 0, "ct-one\nct-two\n", 0, nil},
		{"an argument", "", "container prune ct-one", 2, "", 2, []string{"takes no argument"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			s := clitest.ThreeManagers()
			s.Leftovers = []*localv1.LeftoverContainer{
				{Id: "ct-one", Image: "nginx:alpine", Node: clitest.ID("former"), Running: true}, {Id: "ct-two", Image: "nginx:alpine", Node: clitest.ID("former")},
			}
			r := clitest.RunIn(t, t.Context(), s, iostreams.Streams{In: strings.NewReader(tt.answer)}, strings.Fields(tt.args)...)
			check(t, r, tt.code, tt.out, tt.stderr...)
			if r.Out != tt.out || len(s.Leftovers) != tt.left {
				t.Errorf("output %q and %d containers left, want %q and %d", r.Out, len(s.Leftovers), tt.out, tt.left)
			}
		})
	}
	check(t, clitest.Run(t, clitest.ThreeManagers(), "container", "prune"), 0, "", "no containers of a former node")
}

func TestNetworkFaultIsShownLikeACondition(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Nodes[1].Node.Description.NetworkFault = "the kernel has no VXLAN"
	for args, want := range map[string]string{
		"node ls":                     "Ready (network unavailable)",
		"node inspect --pretty dev02": "  - NetworkUnavailable: the kernel has no VXLAN\n",
		"node inspect dev02":          `"Type": "NetworkUnavailable"`,
	} {
		check(t, clitest.Run(t, s, strings.Fields(args)...), 0, want)
	}
	s.Daemon.Description = s.Nodes[1].Node.Description
	check(t, clitest.Run(t, s, "info"), 0, "\nConditions:\n NetworkUnavailable: the kernel has no VXLAN\n")
}

func TestConditionsAndLeftoverContainersAreShown(t *testing.T) {
	t.Parallel()
	disk := &modelv1.NodeCondition{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE, Message: "the disk has 1MiB free", Since: clitest.Ago(time.Hour)}
	s := clitest.ThreeManagers()
	s.Daemon.LeftoverContainers, s.Daemon.Conditions = 3, []*modelv1.NodeCondition{disk}
	s.Nodes[1].Node.Status.Conditions = []*modelv1.NodeCondition{disk, {Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE}}
	s.Nodes[2].Node.Status = &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, Conditions: []*modelv1.NodeCondition{disk}}
	const line = "DiskPressure since 2026-03-01T11:00:00Z: the disk has 1MiB free"
	for args, want := range map[string]string{
		"info":                                  "\nConditions:\n " + line + "\n",
		"info --format {{.LeftoverContainers}}": "3\n",
		"node ls":                               "Ready (disk pressure, runtime unavailable)   Active",
		"node ls --filter name=dev03":           "Down      Active",
		"node ls --format {{.Status}}:{{.Conditions}}": "Ready:disk pressure, runtime unavailable\n",
		"node inspect --pretty dev02":                  "  - " + line + "\n",
		"node inspect dev02":                           `"Type": "DiskPressure"`,
	} {
		check(t, clitest.Run(t, s, strings.Fields(args)...), 0, want)
	}
	check(t, clitest.Run(t, s, "info"), 0, `Leftover Containers: 3 from a previous node id of this host; "ctl container prune" removes them`)
}
