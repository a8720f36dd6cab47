package state

import (
	"context"
	"errors"
	"slices"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Managers returns the managers that can be asked now. It is [conn.Client.Managers].
type Managers func() ([]conn.Manager, error)

// preferring returns the managers, the one with the host first.
func (ms Managers) preferring(host string) ([]conn.Manager, error) {
	all, err := ms()
	if err == nil && len(all) == 0 {
		err = errors.New("list the managers: the context has none")
	}
	at := max(0, slices.IndexFunc(all, func(m conn.Manager) bool { return m.Host == host }))
	return slices.Concat(all[at:], all[:at]), err
}

// Read returns the swarm with all that its summary depends on. It leaves out usage, pulls, and the events of objects
// other than nodes. If no manager answers, Swarm.Contact says so and the error is nil.
func Read(ctx context.Context, managers Managers) (*Swarm, error) {
	ctx = rpc.Stale(ctx)
	all, err := managers.preferring("")
	if err != nil {
		return nil, err
	}
	var f facts
	best, failures := search(ctx, all)
	if best.undecided() && wait.Sleep(ctx, managerPatience) {
		best, failures = search(ctx, all)
	}
	if f.setContact(best, failures); best == nil || f.contact != Live {
		return newSwarm(&f), ctx.Err()
	}
	api := best.from.API
	if f.lists, err = readLists(ctx, api); err != nil {
		return nil, err
	}
	req := &controlv1.WatchEventsRequest{Since: f.now() - int64(EventAge), Until: f.now(), Filter: &controlv1.EventFilter{Types: []string{"node"}}}
	if err := readEvents(ctx, api, req, func(events []Event, _ bool) { f.addEvents(events) }); err != nil {
		return nil, err
	}
	if f.inTeams = best.from.InTeams; !f.inTeams {
		stored, _ := api.ListNodeFailures(ctx, &controlv1.ListNodeFailuresRequest{}) // without them, the events must do
		f.nodeFailures = stored.GetFailures()
	}
	f.deployments = readDeployments(ctx, api, &f)
	f.findings = readFindings(ctx, api, newSwarm(&f))
	return newSwarm(&f), nil
}
