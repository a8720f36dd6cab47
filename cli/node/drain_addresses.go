package node

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/internal/floatingspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// addressTimeout limits the wait for the floating addresses of a drained node. Then the command warns.
const addressTimeout = 10 * time.Second

// awaitAddresses waits until other nodes hold the floating addresses of a drained node.
func (d *drain) awaitAddresses(ctx context.Context) {
	if d.node.GetSpec().GetAvailability() != modelv1.Availability_AVAILABILITY_DRAIN {
		return
	}
	ctx, stop := context.WithTimeout(ctx, min(addressTimeout, d.limit))
	defer stop()
	left := floatingspec.HeldBy(d.node)
	for len(left) > 0 && d.api.Pause(ctx) == nil {
		left = d.movingAddresses(ctx, left)
	}
	for _, address := range left {
		d.api.Streams().Warn(fmt.Sprintf("no other node holds the floating address %s yet; %q shows why", address, floatingspec.ExplainCommand(address)))
	}
}

// movingAddresses returns the addresses that another node has yet to take, or all after an error. It warns of those that stay.
func (d *drain) movingAddresses(ctx context.Context, addresses []string) (moving []string) {
	resp, err := conn.Read(ctx, d.api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
	if err != nil {
		return addresses
	}
	nodes, _, err := conn.ListNodes(ctx, d.api, nil)
	if err != nil {
		return addresses
	}
	others := slices.DeleteFunc(nodes, func(v *controlv1.NodeView) bool { return bytes.Equal(v.GetNode().GetId(), d.node.GetId()) })
	for _, address := range addresses {
		a := floatingspec.Find(resp.GetCluster().GetFloatingAddresses(), address)
		holds := func(v *controlv1.NodeView) bool { return floatingspec.Holds(v.GetNode(), address) }
		canTake := func(v *controlv1.NodeView) bool {
			return floatingspec.Rank(a, v.GetNode()) > 0 && floatingspec.IsPreferred(v.GetNode())
		}
		switch {
		case !floatingspec.IsAnnounced(a), slices.ContainsFunc(others, holds):
		case floatingspec.Rank(a, d.node) > 0 && !slices.ContainsFunc(others, canTake):
			d.api.Streams().Warn("node " + d.ref + " keeps the floating address " + address + ", because it is the last candidate")
		default:
			moving = append(moving, address)
		}
	}
	return moving
}
