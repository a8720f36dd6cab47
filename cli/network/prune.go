package network

import (
	"context"
	"errors"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/dockerapi/filter"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/teamspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func prune(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "prune",
		Usage: "remove all networks that no service uses",
		Description: `A network stays while a service uses it or can roll back to it. The network "isolated" always stays; "ctl network rm" removes it. ` +
			`With several filters, a network must match all of them: "label=KEY" or "label=KEY=VALUE" for networks with a label, "label!=KEY" for those without, ` +
			`and "until=24h" or "until=2026-03-01" for those created before that time.`,
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "filter", KeepSpace: true, Usage: "remove only networks that match `KEY=VALUE`; KEY is label, label! or until"},
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "do not ask for confirmation"},
			conn.TimeoutFlag(conn.TaskTimeout),
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			values, err := formatter.PrunedNetworks.Values(c)
			if err != nil {
				return err
			}
			selected, err := filter.NewPrune(values, s.Now())
			if err != nil {
				return iostreams.UsageError("network prune: %v", err)
			}
			found, err := unused(ctx, api, selected)
			if err != nil {
				return err
			}
			if len(found) == 0 {
				s.Info("no network to remove")
				return nil
			}
			if !c.Bool("force") {
				if err := confirm(ctx, s, found); err != nil {
					return err
				}
			}
			return removeUnused(ctx, s, api, found)
		}),
	}
}

// unused returns the selected networks that no service uses or can roll back to, by name.
func unused(ctx context.Context, api *conn.Conn, selected filter.Prune) ([]*modelv1.Network, error) {
	networks, err := conn.ListNetworks(ctx, api, &controlv1.Filter{})
	if err != nil {
		return nil, err
	}
	services, err := conn.ListServices(ctx, api, &controlv1.Filter{})
	if err != nil {
		return nil, err
	}
	used := map[string]bool{}
	for _, v := range services {
		if v.GetService().GetRemoving() {
			continue
		}
		for _, m := range slices.Concat(v.GetTemplate().GetNetworks(), v.GetPreviousTemplate().GetNetworks()) {
			used[string(m.GetNetwork())] = true
		}
	}
	networks = slices.DeleteFunc(networks, func(n *modelv1.Network) bool {
		spec := n.GetSpec()
		return n.GetRemoving() || spec.GetName() == clusterspec.IsolatedNetwork || used[string(n.GetId())] || !selected.Matches(spec.GetLabels(), n.GetMeta().GetCreatedAt())
	})
	slices.SortFunc(networks, compare)
	if who, _ := api.Context(); who != nil && len(who.Grants) > 0 {
		return withoutShared(ctx, api, who.Grants, networks)
	}
	return networks, nil
}

// withoutShared returns the networks that belong to the teams of the user.
func withoutShared(ctx context.Context, api *conn.Conn, grants []*modelv1.Grant, networks []*modelv1.Network) ([]*modelv1.Network, error) {
	teams, err := conn.ListTeamsWithoutUse(ctx, api)
	teams = slices.DeleteFunc(teams, func(v *controlv1.TeamView) bool { // a viewer of the swarm sees all
		return !slices.ContainsFunc(grants, func(g *modelv1.Grant) bool { return g.GetTeam() == v.GetTeam().GetSpec().GetName() })
	})
	return slices.DeleteFunc(networks, func(n *modelv1.Network) bool {
		return !slices.ContainsFunc(teams, func(v *controlv1.TeamView) bool { return teamspec.Owns(v.GetTeam().GetSpec(), n.GetSpec().GetName()) })
	}), err
}

// errNotConfirmed is returned if the user did not answer yes.
var errNotConfirmed = errors.New("network prune: not confirmed, nothing was removed")

// confirm lists the networks to remove and asks for confirmation.
func confirm(ctx context.Context, s *iostreams.Streams, found []*modelv1.Network) error {
	if err := table.Print(s.Err, formatter.Options{Format: "table {{.Name}}\t{{.Subnets}}\t{{.Labels}}"}, rows(found, false)); err != nil {
		return err
	}
	yes, err := s.Confirm(ctx, "remove these networks?")
	if err == nil && !yes {
		return iostreams.WithHint(errNotConfirmed, `"ctl network prune --force" does not ask`)
	}
	return err
}

// removeUnused removes the networks and prints each of them. The managers refuse to remove a network that a service
// has started to use: it stays, which is no error.
func removeUnused(ctx context.Context, s *iostreams.Streams, api *conn.Conn, found []*modelv1.Network) error {
	names, ids := map[string]string{}, []string{}
	for _, n := range found {
		x := formatter.ID(n.GetId()) // another network may get the name
		names[x], ids = n.GetSpec().GetName(), append(ids, x)
	}
	return conn.Each(ctx, ids, func(ctx context.Context, x string) error {
		api.Waiting("network %s to be removed", names[x])
		_, err := conn.Change(ctx, api, controlv1.ControlClient.RemoveNetwork, &controlv1.RemoveNetworkRequest{RequestId: conn.RequestID(), Ref: x})
		switch {
		case errdefs.IsNotFound(err): // another user has removed it
			return nil
		case filter.IsInUse(err):
			s.Info("%v, so it stays", err)
			return nil
		case err != nil:
			return err
		}
		return s.Println("%s", names[x])
	})
}
