package stack

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/converge"
	"github.com/skep-project/skep/cli/stack/stackspec"
)

// A sequence does the actions of a deployment, each as soon as its dependencies are met. So a service that is slow or fails
// delays only those that depend on it.
type sequence struct {
	*deployment
	group *converge.Group
	// pending has the actions that are neither done nor given up, with dependencies before their dependents.
	pending []action
	// done has the services whose actions are done.
	done map[string]bool
	// givenUp has the failed service because of which a service is not deployed, by the name of the latter.
	givenUp map[string]string
}

// apply does the actions and, without --detach, waits until all services have converged.
func (d *deployment) apply(ctx context.Context, actions []action) error {
	r := sequence{deployment: d, group: converge.NewGroup(d.c, d.api, "stack "+d.Name), pending: actions, done: map[string]bool{}, givenUp: map[string]string{}}
	for {
		if err := r.advance(ctx); err != nil {
			d.streams().Info("stack %s is not deployed completely; after the cause of the error is removed, deploy it again", d.Name)
			return err
		}
		r.group.Add(d.deployed...)
		d.deployed = nil
		waiting := r.pendingChanges()
		if len(waiting) == 0 {
			break
		}
		if err := r.group.WaitUntil(ctx, func() bool { return slices.ContainsFunc(r.pending, r.isDecided) }); err != nil {
			d.streams().Info("stack %s is not deployed completely; deploy it again to continue with %s", d.Name, strings.Join(waiting, ", "))
			return err
		}
	}
	if d.c.Bool("detach") {
		return nil
	}
	return r.group.Wait(ctx, "ctl stack ps "+d.Name)
}

// pendingChanges returns the services that wait for a change.
func (r *sequence) pendingChanges() (names []string) {
	for _, a := range r.pending {
		if a.do != nil {
			names = append(names, a.service)
		}
	}
	return names
}

// advance does or gives up each pending action that needs no further wait.
func (r *sequence) advance(ctx context.Context) error {
	var left []action
	for _, a := range r.pending {
		switch failed, open := r.check(a); {
		case failed != "":
			r.giveUp(a, failed)
		case open:
			left = append(left, a)
		default:
			if err := r.start(ctx, a); err != nil {
				return err
			}
		}
	}
	r.pending = left
	return nil
}

func (r *sequence) isDecided(a action) bool {
	failed, open := r.check(a)
	return failed != "" || !open
}

// check returns a failed service that prevents an action, or whether the action must wait.
func (r *sequence) check(a action) (failed string, open bool) {
	for _, on := range a.dependsOn {
		switch cause, met := r.stateOf(on); {
		case cause != "" && !on.Optional:
			return cause, false
		case cause == "" && !met:
			open = true
		}
	}
	return "", open
}

// stateOf returns the failed service because of which a dependency will not be met, or whether it is met.
func (r *sequence) stateOf(on stackspec.Dependency) (failed string, met bool) {
	if !r.done[on.Service] || on.Condition == stackspec.Started {
		return r.givenUp[on.Service], r.done[on.Service]
	}
	converged, hasFailed := r.group.Result(on.Service)
	if hasFailed {
		return on.Service, false
	}
	return "", converged
}

func (r *sequence) start(ctx context.Context, a action) error {
	r.done[a.service] = true
	if a.do == nil {
		return nil
	}
	for _, on := range a.dependsOn {
		if failed, _ := r.stateOf(on); failed != "" {
			r.warn(on.Path, "service %s has failed; the deployment continues, because the dependency is not required", failed)
		}
	}
	r.api.Waiting("the swarm to accept the objects of stack %s", r.Name)
	return a.run(ctx, r.api)
}

// giveUp leaves the service of an action as it is. The wait at the end returns the error of the failed one.
func (r *sequence) giveUp(a action, failed string) {
	r.givenUp[a.service] = failed
	switch {
	case a.do == nil:
	case r.have.services[a.service] == nil:
		r.streams().Info("service %s is not created, because service %s has failed", a.service, failed)
	default:
		r.streams().Info("service %s stays unchanged, because service %s has failed", a.service, failed)
	}
}
