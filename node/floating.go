package node

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/agent/network/floating"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func (mem *member) reportFloating(s floating.Status) {
	mem.agent.SetFloating(stringsOf(s.Subnets), stringsOf(s.Held))
}

func stringsOf[T fmt.Stringer](values []T) (out []string) {
	for _, v := range values {
		out = append(out, v.String())
	}
	return out
}

// probeAddress finds out whether a machine of this host's LAN has an address.
func (mem *member) probeAddress(ctx context.Context, req *dispatchv1.ProbeAddressRequest) (*dispatchv1.ProbeAddressResponse, error) {
	a, err := netip.ParseAddr(req.GetAddress())
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "probe %.64q: want an IP address", req.GetAddress())
	}
	if mem.node.cfg.Environment != nil {
		return nil, rpc.Errorf(errdefs.ErrNotImplemented, "this node has no container networks")
	}
	owner, err := mem.network.Floating().Probe(ctx, a)
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "probe %s: %v", a, err)
	}
	return &dispatchv1.ProbeAddressResponse{HardwareAddress: owner.String()}, nil
}
