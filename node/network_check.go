package node

import (
	"context"
	"fmt"
	"net/netip"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/agent/access"
	"github.com/skep-project/skep/agent/streams"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// CheckNetwork returns why packets of this node's containers may not arrive. It needs no manager.
func (l *local) CheckNetwork(ctx context.Context, req *localv1.CheckNetworkRequest) (*localv1.CheckNetworkResponse, error) {
	if err := requireLocal(ctx); err != nil {
		return nil, err
	}
	if (req.GetFrom() == "") != (req.GetTo() == "") {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "check network: want both from and to, or neither")
	}
	_, life, _ := l.node.get()
	if life == nil {
		return nil, l.node.whyNoMember()
	}
	out, err := life.checkNetwork(ctx, req)
	if err == nil && req.GetFrom() == "" {
		out.Unchecked = append(out.Unchecked, life.network.ProbeNodes()...)
	}
	return out, err
}

// streamHandlers returns the handlers for the streams that managers open to this node.
func (mem *member) streamHandlers() map[dispatchv1.StreamKind]streams.Handler {
	server := mem.access()
	return map[dispatchv1.StreamKind]streams.Handler{
		dispatchv1.StreamKind_STREAM_KIND_CHECK_NETWORK:  streams.Answer(mem.checkNetwork),
		dispatchv1.StreamKind_STREAM_KIND_CHECK_PORTS:    streams.Answer(mem.checkPorts),
		dispatchv1.StreamKind_STREAM_KIND_LIST_VOLUMES:   streams.Answer(mem.node.volumes.List),
		dispatchv1.StreamKind_STREAM_KIND_CREATE_VOLUME:  streams.Answer(mem.node.volumes.Create),
		dispatchv1.StreamKind_STREAM_KIND_REMOVE_VOLUME:  streams.Answer(mem.node.volumes.Remove),
		dispatchv1.StreamKind_STREAM_KIND_RENAME_VOLUME:  streams.Answer(mem.node.volumes.Rename),
		dispatchv1.StreamKind_STREAM_KIND_SEND_VOLUME:    streams.Answer(mem.mover.Send),
		dispatchv1.StreamKind_STREAM_KIND_RECEIVE_VOLUME: streams.Answer(mem.mover.Receive),
		dispatchv1.StreamKind_STREAM_KIND_READ_LOGS:      mem.readLogs,
		dispatchv1.StreamKind_STREAM_KIND_EXEC:           accessHandler(server.Exec),
		dispatchv1.StreamKind_STREAM_KIND_FORWARD:        accessHandler(server.Forward),
		dispatchv1.StreamKind_STREAM_KIND_STATS:          accessHandler(server.Stats),
		dispatchv1.StreamKind_STREAM_KIND_PROCESSES:      streams.Answer(server.Processes),
		dispatchv1.StreamKind_STREAM_KIND_LIST_PULLS:     streams.Answer(server.Pulls),
		dispatchv1.StreamKind_STREAM_KIND_COPY_FROM:      accessHandler(server.CopyFrom),
		dispatchv1.StreamKind_STREAM_KIND_COPY_TO:        accessHandler(server.CopyTo),
		dispatchv1.StreamKind_STREAM_KIND_SAVE_BACKUP:    streams.Answer(mem.saveBackup),
		dispatchv1.StreamKind_STREAM_KIND_LOAD_IMAGE:     accessHandler(server.LoadImage),
		dispatchv1.StreamKind_STREAM_KIND_READ_REPORT:    mem.readReport,
		dispatchv1.StreamKind_STREAM_KIND_MEASURE_DISK:   streams.Answer(server.MeasureDisk),
		dispatchv1.StreamKind_STREAM_KIND_PROBE_ADDRESS:  streams.Answer(mem.probeAddress),
		dispatchv1.StreamKind_STREAM_KIND_CALL_DRIVER:    streams.Answer(mem.csi.CallDriver),

		dispatchv1.StreamKind_STREAM_KIND_LIST_CERTIFICATES: streams.Answer(mem.identities.List),
	}
}

// access returns the server with which users look into the containers of this node.
func (mem *member) access() *access.Server {
	return &access.Server{
		Runtime: mem.runtime, Cluster: mem.identity.Cluster, Node: mem.identity.Node,
		Retries: func() map[id.ID]string { return mem.agent.Retries() }, IsStarting: func(task id.ID) bool { return mem.agent.IsStarting(task) },
		TeamOf:  func(task id.ID) (string, bool) { return mem.agent.TeamOf(task) },
		Volumes: mem.node.volumes.DiskObjects, LogDir: mem.node.logDir(),
	}
}

func accessHandler(serve func(context.Context, []byte, access.Stream) error) streams.Handler {
	return func(ctx context.Context, request []byte, s *streams.Stream) error { return serve(ctx, request, s) }
}

func (mem *member) checkNetwork(ctx context.Context, req *localv1.CheckNetworkRequest) (*localv1.CheckNetworkResponse, error) {
	if mem.node.cfg.Environment != nil {
		return nil, rpc.Errorf(errdefs.ErrNotImplemented, "this node has no container networks")
	}
	return mem.network.Check(ctx, req)
}

// Check returns the faults of the router and the DNS server, see [network.Manager.Check].
func (c *containerNetwork) Check(ctx context.Context, req *localv1.CheckNetworkRequest) (*localv1.CheckNetworkResponse, error) {
	from, to := req.GetFrom(), req.GetTo()
	out, err := c.Manager.Check(ctx, req)
	if err != nil || !c.server.isDown() {
		return out, err
	}
	const fault = "the DNS server of the containers does not run: see dns-server.log in the state directory"
	switch {
	case from == "":
		out.Faults = append(out.Faults, fault)
	case len(out.GetFaults()) == 0 && isName(to):
		out.Faults = []string{fmt.Sprintf("%s cannot resolve the name %s: %s", from, to, fault)}
	}
	return out, nil
}

// isName reports whether a container has to resolve the destination of a check.
func isName(to string) bool {
	_, err := netip.ParseAddr(to)
	return err != nil && !strings.HasPrefix(to, ":")
}

// isDown reports whether there are names, but no process serves them.
func (d *dnsServer) isDown() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.names.Networks) > 0 && d.process.Status().PID == 0
}
