// Package stack implements "ctl stack", which deploys services together with their networks, secrets
// and configs from a stack file.
//
// It reads the files, sends the stack to the leader, and shows the plan, the progress and the history. Package composefile reads
// stack files, and package stackspec translates them into objects with Docker's names and labels, so that the docker command and ctl
// can manage the same stacks. The leader decides what changes and in which order: see manager/control/deployments.
//
// Invariant: a deployment does not depend on the command that has started it.
package stack

import (
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/natural"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Command returns "ctl stack".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "stack",
		Usage:       "deploy and manage stacks: services with their networks, secrets and configs",
		Subcommands: []*cli.Command{cancel(s), config(s), deploy(s), diff(s), history(s), ls(s), ps(s), rm(s), rollback(s), services(s)},
	}
}

const listHint = `"ctl stack ls" lists them`

var (
	// requireStack refuses a command line without a stack.
	requireStack = objects.Required("stack", listHint)
	// oneStack refuses a command line that does not name exactly one stack.
	oneStack = objects.One("stack", listHint)
)

// inStack returns the filter for the objects of a stack.
func inStack(name string) *controlv1.Filter {
	return &controlv1.Filter{Labels: []string{clusterspec.StackLabel + "=" + name}}
}

// listServices returns the services that match the filter by name, without those that are being
// removed.
func listServices(ctx context.Context, api *conn.Conn, filter *controlv1.Filter) ([]*controlv1.ServiceView, error) {
	found, err := conn.ListServicesWithStatus(ctx, api, filter)
	found = slices.DeleteFunc(found, func(v *controlv1.ServiceView) bool { return v.GetService().GetRemoving() })
	slices.SortFunc(found, func(a, b *controlv1.ServiceView) int { return natural.Compare(nameOf(a), nameOf(b)) })
	return found, err
}

func nameOf(v *controlv1.ServiceView) string { return v.GetService().GetSpec().GetName() }
