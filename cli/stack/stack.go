// Package stack implements "ctl stack", which deploys services together with their networks, secrets
// and configs from a stack file.
//
// It compares a stack with the swarm, and owns the order in which objects are created, changed and removed.
// Package composefile reads stack files, and package stackspec translates them into objects with Docker's
// names and labels, so that the docker command and ctl can manage the same stacks.
//
// Invariant: the first object is changed only after everything that can be checked before has been checked,
// a service is changed at most once and only after its dependencies are met, and deploying the same files
// again changes nothing.
package stack

import (
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/natural"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Command returns "ctl stack".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "stack",
		Usage:       "deploy and manage stacks: services with their networks, secrets and configs",
		Subcommands: []*cli.Command{config(s), deploy(s), diff(s), ls(s), ps(s), rm(s), services(s)},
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
	return &controlv1.Filter{Labels: []string{stackspec.NamespaceLabel + "=" + name}}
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
