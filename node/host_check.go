package node

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skep-project/skep/agent/hostcheck"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/rpc"
)

// hostCheckWait limits how long init and join wait for the checks of the host, which begin with the membership. A result that comes
// later appears only among the faults of the node.
const hostCheckWait = time.Second

// hostSettings returns the settings of this daemon that the checks of the host need.
func (n *Node) hostSettings() hostcheck.Host {
	return hostcheck.Host{StateDir: n.cfg.StateDir, RunDir: n.cfg.RunDir, Containerd: n.cfg.Containerd, FIPS: n.cfg.FIPS, UsernsIDs: n.cfg.UsernsIDs}
}

// reportHost adds the problems of this host to the description of the node.
func (mem *member) reportHost(found hostcheck.Findings) {
	mem.agent.SetNetworkFault(found.NetworkFault)
	mem.agent.SetHostProblems(found.Problems)
}

// warnOfHost adds the problems of this host to the answer of a call, as warnings. The daemon runs the checks, because the ctl that
// calls it can run on another machine.
func (mem *member) warnOfHost(ctx context.Context) {
	if mem.node.cfg.Environment != nil {
		return
	}
	mem.warnOfKernel(ctx)
	settings := mem.node.hostSettings()
	if m := mem.snapshot().manager; m != nil && m.ClusterSpec() != nil { // a worker receives the port only with its first task
		settings.DataPort = uint16(clusterspec.DataPathPort(m.ClusterSpec().GetNetworks()))
	}
	waiting, stop := context.WithTimeout(ctx, hostCheckWait)
	defer stop()
	var warnings []string
	for _, problem := range mem.host.Problems(waiting, settings) {
		warnings = append(warnings, problem.Warning())
	}
	_ = grpc.SetHeader(ctx, metadata.MD{rpc.WarningHeader: warnings}) // the node is a member also without the warnings
}
