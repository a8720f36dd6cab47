package node

import (
	"context"
	"net"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skep-project/skep/agent/hostcheck"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// hostCheckWait limits how long init and join wait for the checks of the host, which begin with the membership. A check that takes
// longer gets a warning.
const hostCheckWait = 10 * time.Second

// hostSettings returns the settings of this daemon that the checks of the host need.
func (n *Node) hostSettings() hostcheck.Host {
	return hostcheck.Host{StateDir: n.cfg.StateDir, RunDir: n.cfg.RunDir, Containerd: n.cfg.Containerd, FIPS: n.cfg.FIPS, UsernsIDs: n.cfg.UsernsIDs}
}

// reportHost adds the problems of this host to the description of the node.
func (mem *member) reportHost(found hostcheck.Findings) {
	mem.agent.SetHostFindings(found.NetworkFault, found.Problems, found.InputFirewall)
}

func (mem *member) checkPorts(ctx context.Context, req *dispatchv1.CheckPortsRequest) (*dispatchv1.CheckPortsResponse, error) {
	resp := &dispatchv1.CheckPortsResponse{}
	if mem.node.cfg.Environment == nil {
		var err error
		if resp, err = hostcheck.CheckPorts(ctx, req); err != nil {
			return nil, err
		}
	}
	if resp.Confirmed = mem.network.ConfirmPorts(ctx, req.GetConfirm()); len(resp.GetConfirmed()) > 0 {
		mem.agent.SaveNetworks() // after a reboot without a manager, the node opens the ports of that copy
	}
	return resp, nil
}

// swarmSettings adds to hostSettings what the node knows about its place in the swarm.
func (mem *member) swarmSettings() hostcheck.Host {
	mem.mu.Lock()
	at, m := endpoint{listen: mem.me.Settings.Listen, advertise: mem.me.Settings.Advertise}, mem.manager
	mem.mu.Unlock()
	h := mem.node.hostSettings()
	h.Address, h.IsWorker = at.ipv4(), m == nil
	if h.IsWorker {
		return h // a worker receives the port of the data path only with its first task
	}
	_, port, _ := net.SplitHostPort(at.listen) // without a valid port, the checks assume the default
	if number, err := strconv.ParseUint(port, 10, 16); err == nil {
		h.ManagerPort = uint16(number)
	}
	if spec := m.ClusterSpec(); spec != nil {
		h.DataPort = uint16(clusterspec.DataPathPort(spec.GetNetworks()))
	}
	return h
}

// warnOfHost adds the problems of this host to the answer of a call, as warnings. The daemon runs the checks, because the ctl that
// calls it can run on another machine.
func (mem *member) warnOfHost(ctx context.Context) {
	if mem.node.cfg.Environment != nil {
		return
	}
	mem.warnOfKernel(ctx)
	waiting, stop := context.WithTimeout(ctx, hostCheckWait)
	defer stop()
	warnings := mem.node.locker.warnings()
	for _, problem := range mem.host.Problems(waiting, mem.swarmSettings()) {
		warnings = append(warnings, problem.Warning())
	}
	_ = grpc.SetHeader(ctx, metadata.MD{rpc.WarningHeader: warnings}) // the node is a member also without the warnings
}
