package stack

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/converge"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/stack/stackspec"
)

// A sequence does the actions of a deployment, each as soon as its dependencies are met. So a service that is slow or fails
// delays only those that depend on it.
type sequence struct {
	*deployment
	group *converge.Group
	// pending has the actions that are neither done nor given up, with dependencies before their dependents.
	pending []action
	// removals has the removals of services that are not done yet.
	removals []action
	// done has the services whose actions are done.
	done map[string]bool
	// givenUp has the failed service because of which a service is not deployed, by the name of the latter.
	givenUp map[string]string
	// postponed has in the same way the service whose promotion must come first.
	postponed map[string]string
}

// apply does the actions and waits until all services have converged. With --detach, it waits only for dependencies.
func (d *deployment) apply(ctx context.Context, actions []action) error {
	removals, actions := splitBy(actions, func(a action) bool { return a.sign == "-" })
	seq := sequence{deployment: d, group: converge.NewGroup(d.c, d.api, "stack "+d.Name), pending: actions, removals: removals,
		done: map[string]bool{}, givenUp: map[string]string{}, postponed: map[string]string{}}
	for {
		if err := seq.advance(ctx); err != nil {
			d.streams().Info("stack %s is not deployed completely; after the cause of the error is removed, deploy it again", d.Name)
			return err
		}
		seq.group.Add(d.deployed...)
		d.deployed = nil
		waiting := seq.pendingChanges()
		if len(waiting) == 0 {
			break
		}
		if err := seq.group.WaitUntil(ctx, func() bool { return slices.ContainsFunc(seq.pending, seq.isDecided) }); err != nil {
			d.streams().Info("stack %s is not deployed completely; deploy it again to continue with %s", d.Name, strings.Join(waiting, ", "))
			return err
		}
	}
	var err error
	waits := !d.c.Bool("detach") || len(seq.givenUp) > 0 // the wait has the error of the failed service
	if waits {
		err = seq.group.Finish(ctx, "ctl stack ps "+d.Name)
	}
	if err = converge.Join(d.images.Unchecked(), err, seq.prune(ctx, err)); !waits {
		return err
	}
	return converge.AndThen(ctx, err, func() error { return converge.AwaitClosedPorts(ctx, d.api, inStack(d.Name)) })
}

// prune does the removals, unless the result of the wait is a failure.
func (seq *sequence) prune(ctx context.Context, result error) error {
	var steps []step
	for _, a := range seq.removals {
		if result == nil || iostreams.Code(result) == iostreams.ExitPartial {
			steps = append(steps, a.step)
		} else {
			seq.streams().Info("%s is not removed, because the deployment has not succeeded; if other tasks need its room: ctl %s", a.object, strings.Replace(a.object, " ", " rm ", 1))
		}
	}
	return runAll(ctx, seq.api, steps)
}

// pendingChanges returns the services that wait for a change.
func (seq *sequence) pendingChanges() (names []string) {
	for _, a := range seq.pending {
		if a.do != nil {
			names = append(names, a.service)
		}
	}
	return names
}

// advance does, postpones or gives up each pending action that needs no further wait.
func (seq *sequence) advance(ctx context.Context) error {
	var left []action
	for _, a := range seq.pending {
		canary := seq.awaitedPromotion(a)
		switch failed, open := seq.check(a); {
		case failed != "":
			seq.giveUp(a, failed)
		case canary != "":
			seq.postpone(a, canary)
		case open:
			left = append(left, a)
		default:
			if err := seq.start(ctx, a); err != nil {
				return err
			}
		}
	}
	seq.pending = left
	return nil
}

func (seq *sequence) isDecided(a action) bool {
	failed, open := seq.check(a)
	return failed != "" || !open || seq.awaitedPromotion(a) != ""
}

// check returns a failed service that prevents an action, or whether the action must wait.
func (seq *sequence) check(a action) (failed string, open bool) {
	for _, on := range a.dependsOn {
		switch cause, met := seq.stateOf(on); {
		case cause != "" && !on.Optional:
			return cause, false
		case cause == "" && !met:
			open = true
		}
	}
	return "", open
}

// stateOf returns the failed service because of which a dependency will not be met, or whether it is met.
func (seq *sequence) stateOf(on stackspec.Dependency) (failed string, met bool) {
	if !seq.done[on.Service] || on.Condition == stackspec.Started {
		return seq.givenUp[on.Service], seq.done[on.Service]
	}
	converged, hasFailed := seq.group.Result(on.Service)
	if hasFailed {
		return on.Service, false
	}
	return "", converged
}

func (seq *sequence) start(ctx context.Context, a action) error {
	seq.done[a.service] = true
	if a.do == nil {
		return nil
	}
	for _, on := range a.dependsOn {
		if failed, _ := seq.stateOf(on); failed != "" {
			seq.warn(on.Path, "service %s has failed; the deployment continues, because the dependency is not required", failed)
		}
	}
	var due []action
	due, seq.removals = splitBy(seq.removals, func(r action) bool { return slices.Contains(r.obstructs, a.service) })
	for _, removal := range due {
		if err := removal.run(ctx, seq.api); err != nil {
			return err
		}
	}
	seq.api.Waiting("the swarm to accept the objects of stack %s", seq.Name)
	return a.run(ctx, seq.api)
}

// giveUp leaves the service of an action as it is. The wait at the end returns the error of the failed one.
func (seq *sequence) giveUp(a action, failed string) {
	seq.givenUp[a.service] = failed
	switch {
	case a.do == nil:
	case a.sign == "+":
		seq.streams().Info("service %s is not created, because service %s has failed", a.service, failed)
	default:
		seq.streams().Info("service %s stays unchanged, because service %s has failed", a.service, failed)
	}
}
