package swarm

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/floatingspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// holderTimeout limits the wait for the holders of added addresses. Then the command warns.
const holderTimeout = 5 * time.Second

func floatingFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "address-add", Usage: "serve the published ports at the floating `ADDRESS`; " +
			"with options: address=ADDRESS,constraint=CONSTRAINT or address=ADDRESS,announce=false"},
		&cli.StringSliceFlag{Name: "address-rm", Usage: "remove the floating `ADDRESS`"},
	}
}

func changesAddresses(c *cli.Context) bool { return c.IsSet("address-add") || c.IsSet("address-rm") }

// setAddresses adds the floating addresses of the flags to req.
func setAddresses(c *cli.Context, req *controlv1.UpdateClusterRequest) error {
	for _, text := range c.StringSlice("address-add") {
		a, err := floatingspec.Parse(text)
		if err != nil {
			return iostreams.UsageError("--address-add %q: %v", text, err)
		}
		req.AddAddresses = append(req.AddAddresses, a)
	}
	for _, text := range c.StringSlice("address-rm") {
		address, err := floatingspec.ParseAddress(strings.TrimPrefix(text, "address="))
		if err != nil {
			return iostreams.UsageError("--address-rm %q: %v", text, err)
		}
		req.RemoveAddresses = append(req.RemoveAddresses, address)
	}
	return nil
}

// reportAddresses warns of removed addresses that the swarm did not have and of replaced options. It names the holders of added ones.
func reportAddresses(ctx context.Context, api *conn.Conn, req *controlv1.UpdateClusterRequest, before, after *modelv1.Cluster) {
	for _, address := range req.GetRemoveAddresses() {
		if floatingspec.Find(before.GetFloatingAddresses(), address) == nil {
			api.Streams().Warn("--address-rm " + address + ": the swarm has no such address, so nothing was removed; \"ctl info\" lists its addresses")
		}
	}
	for _, old := range before.GetFloatingAddresses() {
		was, a := floatingspec.Format(old), floatingspec.Find(after.GetFloatingAddresses(), old.GetAddress())
		if hadOptions := was != old.GetAddress(); hadOptions && a != nil && floatingspec.Format(a) != was {
			api.Streams().Warn(fmt.Sprintf("--address-add replaces all options: %q is now %q", was, floatingspec.Format(a)))
		}
	}
	added := slices.DeleteFunc(slices.Clone(after.GetFloatingAddresses()), func(a *modelv1.FloatingAddress) bool {
		return a.GetUnannounced() || floatingspec.Find(req.GetAddAddresses(), a.GetAddress()) == nil
	})
	for _, a := range awaitHolders(ctx, api, added) {
		api.Streams().Warn(fmt.Sprintf("no node holds %s yet; %q shows why", a.GetAddress(), floatingspec.ExplainCommand(a.GetAddress())))
	}
}

// awaitHolders names each candidate that holds one of the addresses. It returns the addresses that have none in time.
func awaitHolders(ctx context.Context, api *conn.Conn, left []*modelv1.FloatingAddress) []*modelv1.FloatingAddress {
	ctx, stop := context.WithTimeout(ctx, holderTimeout)
	defer stop()
	for len(left) > 0 && api.Pause(ctx) == nil {
		nodes, _, _ := conn.ListNodes(ctx, api, nil) // the change is made, so an error ends in a warning
		left = slices.DeleteFunc(left, func(a *modelv1.FloatingAddress) bool {
			for _, v := range nodes {
				if n := v.GetNode(); floatingspec.Holds(n, a.GetAddress()) && floatingspec.Rank(a, n) > 0 {
					api.Streams().Info("node " + n.GetDescription().GetHostname() + " holds " + a.GetAddress())
					return true
				}
			}
			return false
		})
	}
	return left
}
