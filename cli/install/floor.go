package install

import (
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"strings"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/version"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// askSwarm returns what the manager on this host knows of its swarm, or nil. Only a running manager has an answer. Without one the
// installation goes on, because the daemon itself keeps a swarm below the floor unchanged.
func askSwarm(ctx context.Context) *controlv1.GetClusterResponse {
	cc, err := dialDaemon()
	if err != nil {
		return nil
	}
	defer cc.Close()
	ctx, stop := context.WithTimeout(rpc.Stale(ctx), conn.AnswerTimeout)
	defer stop()
	swarm, _ := controlv1.NewControlClient(cc).GetCluster(ctx, &controlv1.GetClusterRequest{})
	return swarm
}

// checkFloor returns an error if a manager with this version would make the swarm wait, or would refuse some of its nodes.
func checkFloor(swarm *controlv1.GetClusterResponse) error {
	if swarm.GetCluster() == nil {
		return nil
	}
	if level := featurelevel.OfCluster(swarm.GetCluster()); level < featurelevel.Floor {
		return iostreams.WithHint(fmt.Errorf("install: the swarm is at feature level %d, and version %s needs level %d; this host is unchanged", level, version.Version, featurelevel.Floor),
			`upgrade all hosts to version `+featurelevel.FloorVersion+` first, and run "ctl swarm update --feature-level latest"; `+
				`or repeat the command with --force, and the swarm accepts no changes until you have upgraded the managers and raised the level`)
	}
	var old []string
	for _, n := range swarm.GetFeatureLevel().GetNodesBelow() {
		if n.GetVersion() != "" && n.GetFeatureLevel() < featurelevel.Floor {
			old = append(old, fmt.Sprintf("%s (%s)", n.GetHostname(), n.GetVersion()))
		}
	}
	if len(old) > 0 {
		return iostreams.WithHint(fmt.Errorf("install: managers with version %s refuse these nodes: %s; this host is unchanged", version.Version, strings.Join(old, ", ")),
			"upgrade or remove these nodes first; with --force, their exclusive services stop, and the swarm cannot change their other containers")
	}
	return nil
}

// levelOf returns the highest feature level of another ctl, or 0 if it does not run. Its installation then reports why.
func levelOf(ctx context.Context, program string) uint32 {
	out, _ := exec.CommandContext(ctx, program, "version", "--format", "{{.Client.FeatureLevel}}").Output()
	level, _ := strconv.ParseUint(strings.TrimSpace(string(out)), 10, 32)
	return uint32(level)
}

// checkWayBack returns an error if a manager that supports only the level previous could not read the log of the swarm.
func checkWayBack(swarm *controlv1.GetClusterResponse, previous uint32) error {
	level := swarm.GetCluster().GetFeatureLevel()
	if previous == 0 || previous >= level {
		return nil
	}
	return iostreams.WithHint(fmt.Errorf("install: the previous version supports feature level %d, and the swarm is at level %d; this host is unchanged", previous, level),
		`that version cannot run this manager; to go back with a backup from before the upgrade, repeat the command with --force on each host, and run "ctl swarm restore"`)
}
