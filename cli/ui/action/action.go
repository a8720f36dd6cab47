// Package action contains the changes that the web page offers: when each one is offered, what it will do, and its call.
//
// It leaves forms to package view and requests to package server. The managers check the permissions again.
//
// Invariant: a change has the request id and the version of the form that the user has seen. So a double click makes one
// change, and a change by another user in between causes a conflict.
package action

import (
	"context"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/ui/state"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// A Target is what an action changes: a service, a node, or without either the whole swarm.
type Target struct {
	Service *state.Service
	Node    *state.Node
	// HasFloatingAddresses is true if the swarm of the node has some.
	HasFloatingAddresses bool
	// Number is what the user has typed into the form so far, or nil.
	Number *uint64
}

// Name returns the name of the service or the ref of the node.
func (t Target) Name() string {
	switch {
	case t.Service != nil:
		return t.Service.Name
	case t.Node != nil:
		return t.Node.Ref
	}
	return ""
}

// An Action is a kind of change.
type Action struct {
	// Name is the last part of its path, and Label the text of its button.
	Name, Label string
	// Need is the permission that the managers ask for.
	Need rpcv1.Need
	// Dangerous is true if the user must type the name of the target.
	Dangerous bool
	// Plan returns what the action would do, and changes nothing.
	Plan func(context.Context, controlv1.ControlClient, Target) (Plan, error)
	// Do makes the change, and returns the warnings of the managers.
	Do func(context.Context, controlv1.ControlClient, Target, Form) (warnings []string, err error)

	applies func(Target) bool
}

// A Plan is what a user sees before a change.
type Plan struct {
	Question string
	Effects  []Effect
	// Command is the command line with the same effect.
	Command string
	// Verb is the text of the button. It is empty if there is nothing to do.
	Verb string
	// Version and Number come back in the Form. If NumberLabel is set, the user can change the number, which ends Command.
	Version, Number uint64
	NumberLabel     string
}

// An Effect is one consequence of a change.
type Effect struct {
	Kind EffectKind
	Text string
}

// EffectKind states how much an Effect matters.
type EffectKind int

// The values of EffectKind.
const (
	Fact EffectKind = iota
	Moves
	Risk
)

// A Form is what the user has sent.
type Form struct {
	RequestID       []byte
	Version, Number uint64
}

// Offered returns the actions that make sense for a target as it is now.
func Offered(t Target) []*Action {
	return state.Where(all(t), func(a *Action) bool { return a.applies(t) })
}

// Named returns an action for the kind of a target, or nil. It also returns one that is no longer offered, because the
// second request of a double click finds the target changed.
func Named(t Target, name string) *Action {
	if i := slices.IndexFunc(all(t), func(a *Action) bool { return a.Name == name }); i >= 0 {
		return all(t)[i]
	}
	return nil
}

func all(t Target) []*Action {
	switch {
	case t.Service != nil:
		return []*Action{promote, rollBack, scale, restart, removeService}
	case t.Node != nil:
		return []*Action{activate, drain, pause, removeNode}
	}
	return []*Action{balance}
}

// fixed returns the Plan function of an action whose effects follow from the state.
func fixed(plan func(Target) Plan) func(context.Context, controlv1.ControlClient, Target) (Plan, error) {
	return func(_ context.Context, _ controlv1.ControlClient, t Target) (Plan, error) { return plan(t), nil }
}

// withoutPreview is the effect of a change about which the managers have not answered.
func withoutPreview(err error) Effect {
	if errdefs.IsInvalidArgument(err) || errdefs.IsFailedPrecondition(err) {
		return Effect{Risk, "The managers will refuse this: " + err.Error() + "."}
	}
	return Effect{Risk, "The managers have not said what else would happen, so this list can be incomplete."}
}

// previewed returns the effects that the managers have found.
func previewed(found []*controlv1.Effect) (effects []Effect) {
	for _, e := range found {
		kind := Moves
		if e.GetProblem() {
			kind = Risk
		}
		effects = append(effects, Effect{kind, e.GetText()})
	}
	return effects
}
