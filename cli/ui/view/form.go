package view

import (
	"cmp"
	"fmt"

	"github.com/skep-project/skep/cli/ui/action"
)

// An Offer is an action with what it would do.
type Offer struct {
	Action *action.Action
	Target action.Target
	Plan   action.Plan
	// RequestID is the id that makes the change idempotent.
	RequestID []byte
	// Problem is why the last attempt, or the plan, has failed.
	Problem string
}

type form struct {
	action.Plan
	Path, Back, RequestID, Problem string
	// Confirm is the name that the user must type, or "".
	Confirm string
	Effects []effect
}

type effect struct {
	Icon icon
	Text string
}

var effectIcons = map[action.EffectKind]icon{action.Fact: iconInfo, action.Moves: iconMove, action.Risk: iconWarn}

// Form is the page of an action. The script shows its form as a dialog.
func Form(r Request, o Offer) *Page {
	f := form{Plan: o.Plan, Path: actionPath(o.Target, o.Action), Back: TargetPath(o.Target), RequestID: fmt.Sprintf("%x", o.RequestID), Problem: o.Problem}
	if f.Command = r.command(f.Command); o.Action.Dangerous {
		f.Confirm = o.Target.Name()
	}
	for _, e := range o.Plan.Effects {
		f.Effects = append(f.Effects, effect{effectIcons[e.Kind], e.Text})
	}
	return r.page("form", "", o.Action.Label, head{First: cmp.Or(o.Target.Name(), o.Action.Label)}, f)
}

// Outcome is the page after an action that has something to say. back is the path of its target.
func Outcome(r Request, first, second, back string) *Page {
	return r.page("empty", "", first, head{Icon: iconWarn, First: first, Second: second, Actions: []link{{Text: "Continue", Path: back}}}, nil)
}
