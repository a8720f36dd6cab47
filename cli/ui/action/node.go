package action

import (
	"context"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

var (
	drain = availability("Drain", "drain", "drain", modelv1.Availability_AVAILABILITY_DRAIN, drainEffects)
	pause = availability("Pause", "pause", "pause", modelv1.Availability_AVAILABILITY_PAUSE, func(n *state.Node) []Effect {
		return []Effect{{Fact, n.Name + " keeps its tasks, and gets no new ones until you activate it."}}
	})
	activate = availability("Activate", "activate", "active", modelv1.Availability_AVAILABILITY_ACTIVE, func(n *state.Node) []Effect {
		return []Effect{{Moves, n.Name + " gets new tasks, and one of each global service."}, {Fact, "Tasks on other nodes stay there until you balance them."}}
	})
)

// availability returns the action that sets the availability of a node. value is the value of --availability. The last of
// the effects is the one that lasts.
func availability(label, name, value string, to modelv1.Availability, effects func(*state.Node) []Effect) *Action {
	return &Action{
		Name: name, Label: label, Need: rpcv1.Need_NEED_ADMIN,
		applies: func(t Target) bool { return t.Node.Availability() != to },
		Plan: func(ctx context.Context, api controlv1.ControlClient, t Target) (Plan, error) {
			n := t.Node
			p := Plan{
				Question: label + " " + n.Name + "?", Verb: label + " " + n.Name, Effects: effects(n),
				Command: "ctl node update --availability " + value + " " + n.Ref, Version: n.GetNode().GetMeta().GetVersion(),
			}
			// Without an answer, the effects are those that follow from the state.
			req := &controlv1.PreviewNodeRequest{Ref: formatter.ID(n.GetNode().GetId()), Availability: to, Deadline: deadlineFor(to)}
			if resp, err := api.PreviewNode(ctx, req); err == nil {
				p.Effects = slices.Concat(minimumEffects(resp), previewed(resp.GetEffects()), p.Effects[len(p.Effects)-1:])
			} else {
				p.Effects = append(p.Effects, withoutPreview(err))
			}
			if to == modelv1.Availability_AVAILABILITY_DRAIN {
				p.Effects = append(dataEffects(n), p.Effects...)
			}
			return p, nil
		},
		Do: func(ctx context.Context, api controlv1.ControlClient, t Target, f Form) ([]string, error) {
			req := &controlv1.UpdateNodeRequest{RequestId: f.RequestID, Ref: formatter.ID(t.Node.GetNode().GetId()), Version: f.Version, Availability: to.Enum(),
				Deadline: deadlineFor(to)}
			resp, err := api.UpdateNode(ctx, req)
			return resp.GetWarnings(), err
		},
	}
}

// deadlineFor returns the deadline of a request for an availability, or nil.
func deadlineFor(to modelv1.Availability) *int64 {
	if to != modelv1.Availability_AVAILABILITY_DRAIN {
		return nil
	}
	return new(int64(clusterspec.WaitingDrainDeadline))
}

// minimumEffects names the services that a drain would take below their minimum of available tasks.
func minimumEffects(resp *controlv1.PreviewNodeResponse) (effects []Effect) {
	for _, text := range resp.GetRefusals() {
		effects = append(effects, Effect{Risk, "The managers will refuse this: " + text + ". Only the command with --force overrides that."})
	}
	for _, text := range resp.GetWarnings() {
		effects = append(effects, Effect{Risk, "The drain ignores a minimum: " + text + "."})
	}
	return effects
}

// dataEffects names the data that the tasks of a drained node would leave behind. A task with a pinned volume is left out,
// because it waits for its node.
func dataEffects(n *state.Node) (effects []Effect) {
	tasks, data := map[*state.Service][]string{}, map[*state.Service][]string{}
	var services []*state.Service
	for _, s := range n.Slots {
		if s.Service.IsGlobal() || s.Phase == state.Done || len(s.Task.GetTask().GetVolumes()) > 0 {
			continue
		}
		if tasks[s.Service] = append(tasks[s.Service], s.Name()); len(tasks[s.Service]) == 1 {
			services, data[s.Service] = append(services, s.Service), localData(s.Service)
		}
	}
	for _, svc := range services {
		if names := tasks[svc]; len(data[svc]) > 0 {
			effects = append(effects, Effect{Risk, fmt.Sprintf("The data in %s stays on %s. If %s %s on another node, %s without that data.",
				summary.List(data[svc]), n.Name, summary.List(names), summary.Verb(len(names), "starts", "start"), summary.Verb(len(names), "it starts", "they start"))})
		}
	}
	return effects
}

// localData names the places on a node's disk to which the tasks of a service write.
func localData(s *state.Service) (places []string) {
	for _, m := range state.Where(s.GetTemplate().GetContainer().GetMounts(), volumespec.Writes) {
		switch {
		case volumespec.IsLocal(m):
			places = append(places, "volume "+m.GetSource())
		case m.GetType() == modelv1.MountType_MOUNT_TYPE_BIND:
			places = append(places, "the host path "+m.GetSource())
		}
	}
	return places
}

func drainEffects(n *state.Node) (effects []Effect) {
	var global, pinned []string
	moving := 0
	for _, s := range n.Slots {
		switch {
		case s.Service.IsGlobal():
			global = append(global, s.Service.Name)
		case len(s.Task.GetTask().GetVolumes()) > 0:
			pinned = append(pinned, s.Name())
		default:
			moving++
		}
	}
	if moving > 0 {
		effects = append(effects, Effect{Moves, summary.Count(moving, "task") + summary.Verb(moving, " stops here and starts on another node", " stop here and start on other nodes") + ", if there is room."})
	}
	if len(pinned) > 0 {
		effects = append(effects, Effect{Risk, summary.List(pinned) + summary.Verb(len(pinned), " stops and waits: its volume is", " stop and wait: their volumes are") + " pinned to this node."})
	}
	if global = slices.Compact(global); len(global) > 0 {
		effects = append(effects, Effect{Fact, summary.List(global) + summary.Verb(len(global), " stops", " stop") + " on " + n.Name + "."})
	}
	return append(effects, Effect{Fact, n.Name + " gets no tasks until you activate it. Wait until it has none before you shut it down."})
}

// removeNode is offered only for workers: a manager must be demoted first, which changes the quorum.
var removeNode = &Action{
	Name: "remove", Label: "Remove", Need: rpcv1.Need_NEED_ADMIN, Dangerous: true,
	applies: func(t Target) bool { return t.Node.Presence == state.Down && t.Node.GetManager() == nil },
	Plan: fixed(func(t Target) Plan {
		n := t.Node
		p := Plan{Question: "Remove " + n.Name + " from the swarm?", Verb: "Remove " + n.Name, Command: "ctl node rm " + n.Ref, Version: n.GetNode().GetMeta().GetVersion(), Effects: []Effect{
			{Fact, "Do this only if " + n.Name + " will not come back. When its host starts again, it returns by itself."},
			{Risk, "After the removal, it needs a join token to return."},
			{Fact, "Its volumes stay on its disk. The managers refuse the removal if a service still needs that data."},
		}}
		if t.HasFloatingAddresses {
			p.Effects = append(p.Effects, Effect{Risk, "If " + n.Name + " is a candidate for a floating address, that address can lose its last candidate, and ports can open or close there."})
		}
		return p
	}),
	Do: func(ctx context.Context, api controlv1.ControlClient, t Target, f Form) ([]string, error) {
		if t.Node.GetNode().GetMeta().GetVersion() != f.Version { // the request has no version, and the name can be that of another node
			return nil, errdefs.ErrConflict
		}
		resp, err := api.RemoveNode(ctx, &controlv1.RemoveNodeRequest{RequestId: f.RequestID, Ref: formatter.ID(t.Node.GetNode().GetId())})
		return resp.GetWarnings(), err
	},
}
