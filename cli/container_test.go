package cli_test

import (
	"testing"
	"time"

	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/manager/control/swarmtest"
)

func TestContainerPruneAsksForConfirmation(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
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
			s.Daemon.Leftovers = []*localv1.LeftoverContainer{
				{Id: "ct-one", Image: "nginx:alpine", Node: swarmtest.Num(9).Bytes(), Running: true}, {Id: "ct-two", Image: "nginx:alpine", Node: swarmtest.Num(9).Bytes()},
			}
			r := s.RunLine(tt.args + " <" + tt.answer)
			check(s.T, r, tt.code, tt.out, tt.stderr...)
			if r.Out != tt.out || len(s.Daemon.Leftovers) != tt.left {
				s.Errorf("%s: output %q and %d containers left, want %q and %d", tt.name, r.Out, len(s.Daemon.Leftovers), tt.out, tt.left)
			}
		}
		s.Daemon.Leftovers = nil
		shows(s, "container prune", "", "no containers of a former node")
	})
}

func TestNetworkFaultIsShownLikeACondition(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Describe(2, func(d *modelv1.NodeDescription) { d.NetworkFault = "the kernel has no VXLAN" })
		for args, want := range map[string]string{
			"node ls":                     "Ready (network unavailable)",
			"node inspect --pretty dev02": "  - NetworkUnavailable: the kernel has no VXLAN\n",
			"node inspect dev02":          `"Type": "NetworkUnavailable"`,
		} {
			shows(s, args, want)
		}
		s.Daemon.State.Description.NetworkFault = "the kernel has no VXLAN"
		shows(s, "info", "\nConditions:\n NetworkUnavailable: the kernel has no VXLAN\n")
	})
}

func TestConditionsAndLeftoverContainersAreShown(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		disk := &modelv1.NodeCondition{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE, Message: "the disk has 1MiB free", Since: beforeEpoch(time.Hour)}
		s.Daemon.State.LeftoverContainers, s.Daemon.State.Conditions = 3, []*modelv1.NodeCondition{disk}
		runtime := &modelv1.NodeCondition{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE}
		s.Observe(2, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, Conditions: []*modelv1.NodeCondition{disk, runtime}})
		s.Observe(3, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, Conditions: []*modelv1.NodeCondition{disk}})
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
			shows(s, args, want)
		}
		shows(s, "info", `Leftover Containers: 3 from a previous node id of this host; "ctl container prune" removes them`)
	})
}
