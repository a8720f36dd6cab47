package router

import (
	"context"
	"errors"
	"maps"

	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
)

// ErrGaveWay means that a comparison has stopped for [Target.GiveWay]. Call [Router.Avoid], and repeat the update.
var ErrGaveWay = errors.New("the comparison gave way")

// Avoid repeats the last update with other silent nodes, and returns the state that the objects match now. It never compares
// all objects. Call [Router.Complete] next, or [Router.Update] after an error.
func (r *Router) Avoid(ctx context.Context, silent map[overlay.Number]overlay.Outage) (*state.State, error) {
	last := r.last
	if last == nil || r.cannotEncrypt(last.State) {
		return nil, plan.ErrManyChanges
	}
	s := r.target.State.Avoiding(silent, last.Attached)
	if s.Equal(last.State) {
		return s, nil
	}
	r.last = nil
	next := &plan.Basis{State: s, Attached: last.Attached, Key: last.Key, Underlay: last.Underlay, IPv6: last.IPv6, Input: last.Input, HadTeams: last.HadTeams}
	if _, err := r.change(ctx, last, next, nil); err != nil {
		return nil, err
	}
	r.last, r.unrecorded = next, r.target.Index
	return s, nil
}

// A comparison is one call of apply.
type comparison struct {
	Target
	avoiding *state.State // State with the effect of Silent
	// intact is the basis that the kernel's objects still match; nil: none. Avoid needs one.
	intact *plan.Basis
}

// givesWay reports whether the comparison must stop before its next slow step.
func (c *comparison) givesWay() bool { return c.intact != nil && c.GiveWay != nil && c.GiveWay() }

// beginChanges precedes the first change of a route or rule. A comparison with the same basis only repairs, so it can still stop.
func (c *comparison) beginChanges(next *plan.Basis) {
	if c.intact != nil && !haveSamePlan(c.intact, next) {
		c.intact = nil
	}
}

func haveSamePlan(a, b *plan.Basis) bool {
	sameNode := a.Key.Equal(b.Key) && a.HadTeams == b.HadTeams && a.HasHostOf(b)
	return sameNode && maps.Equal(a.Attached, b.Attached) && a.State.Equal(b.State)
}

// beside runs slow work during which the caller can call Avoid. The work must use nothing that Avoid changes.
func (r *Router) beside(work func() error) error {
	if r.target.Beside == nil {
		return work()
	}
	return r.target.Beside(work)
}
