package events

import (
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// actions contains all actions except the states of tasks.
var actions = []string{
	"create", "update", "remove", "destroy", // any object
	"ready", "unknown", "down", "clone", "clock", "promote", "demote", Leader, Reachable, Unreachable, // nodes
	"canary-passed", "update-paused", "update-completed", "rollback-started", "rollback-paused", "rollback-completed", // services
	"run-started", "run-completed", "run-failed", "run-stopped", "run-timed-out", "run-skipped", // jobs
	dataLeft, withdrawn, returned, // tasks
	"attach", "detach", "host-off", "driver-failed", // cluster volumes
	"address-taken", "address-released",
	"token-rotated", "backup-saved", "backup-failed", "new-history", LossesDeferred, "root-rotation-start", "root-rotation-phase", "root-rotation-end",
	"condemn-start", "condemn-step", "condemn-end", ExternalFails, ExternalBack, // the swarm
	"pending", "accept", "reject", "lapse", // nodes that wait for approval
	"use", "used-up", "expire", "revoke", // join tokens
}

// Actions returns all actions that a filter accepts, sorted.
func Actions() []string {
	out := slices.Clone(actions)
	for s := range modelv1.TaskState_name {
		if s := taskstate.State(s); s != taskstate.New && s != taskstate.Remove {
			out = append(out, taskstate.Name(s))
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// Known reports whether action exists.
func Known(action string) bool { return slices.Contains(Actions(), action) }

// Passes reports whether e matches the filter.
func (e *Entry) Passes(f *controlv1.EventFilter) bool {
	v := e.Event
	named := slices.Contains(f.GetActions(), v.GetAction())
	switch {
	case v == nil, // see Scoped
		len(f.GetTypes()) > 0 && !slices.Contains(f.GetTypes(), v.GetType()),
		len(f.GetActions()) > 0 && !named,
		v.GetType() == TypeTask && intermediateActions[v.GetAction()] && !f.GetAll() && !named:
		return false
	}
	return matchesObject(f.GetNodes(), e.Node, e.name(TypeNode, "node")) &&
		matchesObject(f.GetServices(), e.Service, e.name(TypeService, "service")) &&
		hasLabel(e.Labels, f.GetLabels())
}

// name returns the name of the entry's object if it is of the given kind. Otherwise it
// returns the attribute, which names the node or service of the event.
func (e *Entry) name(kind, attribute string) string {
	if e.Event.GetType() == kind {
		return e.Event.GetName()
	}
	return e.Event.GetAttributes()[attribute]
}

// matchesObject reports whether want is empty or contains the name or a prefix of the id.
func matchesObject(want []string, x id.ID, name string) bool {
	return len(want) == 0 || slices.ContainsFunc(want, func(w string) bool {
		return w == name || !x.IsZero() && strings.HasPrefix(x.String(), w)
	})
}

func hasLabel(labels map[string]string, want []string) bool {
	return len(want) == 0 || slices.ContainsFunc(want, func(w string) bool {
		key, value, whole := strings.Cut(w, "=")
		have, ok := labels[key]
		return ok && (!whole || have == value)
	})
}
