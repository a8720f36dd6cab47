package control

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/explain"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// PreviewService returns what an update of a service would do to its tasks. It runs the code of UpdateService and of the
// reconcile loop on a copy of the state.
func (s *Server) PreviewService(ctx context.Context, msg *controlv1.PreviewServiceRequest) (*controlv1.PreviewServiceResponse, error) {
	snap := s.snapshot()
	svc, err := lookup.Service(snap, msg.GetUpdate().GetRef())
	if err != nil {
		return nil, err
	}
	x, image := id.Of(svc.GetId()), s.askRegistry(ctx, snap.Cluster().GetImageTrust(), queryUpdate(snap, svc, msg.GetUpdate()))
	var warnings []string
	after, err := snap.Try(func(tx *store.Tx) (err error) {
		_, warnings, err = applyUpdate(tx, x, msg.GetUpdate(), image)
		return err
	})
	if err != nil {
		return nil, err
	}
	effects := effectsOf(after, []id.ID{x}, func(reconcile.Step) bool { return true })
	return &controlv1.PreviewServiceResponse{Effects: append(warningEffects(warnings, volumes.PreviewWarnings(snap, after, x)), effects...)}, nil
}

// warningEffects returns the warnings that the answer to a change would have, so that a user sees them before the change.
func warningEffects(lists ...[]string) (effects []*controlv1.Effect) {
	for _, text := range slices.Concat(lists...) {
		effects = append(effects, &controlv1.Effect{Text: "Warning: " + text + ".", Problem: true})
	}
	return effects
}

// PreviewNode returns what another availability of a node would do to tasks, by the end of any deadline.
func (s *Server) PreviewNode(ctx context.Context, msg *controlv1.PreviewNodeRequest) (*controlv1.PreviewNodeResponse, error) {
	update := &controlv1.UpdateNodeRequest{Ref: msg.GetRef(), Availability: msg.GetAvailability().Enum(), Deadline: msg.Deadline}
	if err := checkNodeUpdate(update); err != nil {
		return nil, err
	}
	snap := s.snapshot()
	x, err := idOrError(lookup.Node(ctx, snap, s.cfg.Self, msg.GetRef()))
	if err != nil {
		return nil, err
	}
	var belowMinimum []shortfall
	after, err := snap.Try(func(tx *store.Tx) (err error) {
		if _, _, err = s.editNode(tx, x, update); err == nil {
			belowMinimum, err = shortfalls(tx, x, update)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	resp := &controlv1.PreviewNodeResponse{}
	for _, short := range belowMinimum {
		if short.onlyWarns {
			resp.Warnings = append(resp.Warnings, short.String())
		} else {
			resp.Refusals = append(resp.Refusals, short.String())
		}
	}
	var services []id.ID
	for svc := range after.Services() {
		services = append(services, id.Of(svc.GetId()))
	}
	onNode := func(step reconcile.Step) bool { return step.Node == x || step.Stopped != nil && step.Stopped.Node == x }
	resp.Effects = effectsOf(after, services, onNode)
	return resp, nil
}

// An outcome is what becomes of a task. one and many follow the names of the tasks.
type outcome struct {
	one, many string
	// obstacle is the reason why the task gets no node; empty if it gets one or needs none.
	obstacle string
}

func (o outcome) problem() bool { return o.obstacle != "" }

// maxEffects limits the sentences of a preview. The last one counts the tasks of the others.
const maxEffects = 12

// effectsOf returns a sentence for each outcome of the selected steps, the problems first.
func effectsOf(snap *store.Snapshot, services []id.ID, selects func(reconcile.Step) bool) []*controlv1.Effect {
	var all sentences
	preview := reconcile.NewPreview(snap)
	for _, x := range services {
		for _, step := range preview.Steps(x) {
			if selects(step) {
				all.add(outcomeOf(snap, preview, step), stepName(snap, step))
			}
		}
	}
	return all.effects()
}

// sentences collects the names of tasks by their outcome. The zero value is ready to use.
type sentences struct {
	outcomes []outcome
	tasks    map[outcome][]string
}

func (s *sentences) add(o outcome, task string) {
	if s.tasks == nil {
		s.tasks = make(map[outcome][]string)
	}
	if s.tasks[o] = append(s.tasks[o], task); len(s.tasks[o]) == 1 {
		s.outcomes = append(s.outcomes, o)
	}
}

// effects returns a sentence for each outcome, the problems first.
func (s *sentences) effects() (effects []*controlv1.Effect) {
	problems := slices.DeleteFunc(slices.Clone(s.outcomes), func(o outcome) bool { return !o.problem() })
	more := 0
	for i, o := range append(problems, slices.DeleteFunc(slices.Clone(s.outcomes), outcome.problem)...) {
		if i < maxEffects {
			effects = append(effects, &controlv1.Effect{Text: rpc.OneLine(o.sentence(s.tasks[o]), display.MaxText), Problem: o.problem()})
		} else {
			more += len(s.tasks[o])
		}
	}
	if more > 0 {
		effects = append(effects, &controlv1.Effect{Text: fmt.Sprintf("Further tasks that start or stop: %d.", more)})
	}
	return effects
}

func outcomeOf(snap *store.Snapshot, preview *reconcile.Preview, step reconcile.Step) outcome {
	noNode := func(reason string) outcome {
		return outcome{"waits: " + reason, "wait: " + reason, cmp.Or(reason, "no suitable node")}
	}
	switch {
	case step.Starts && step.Node.IsZero():
		return noNode(step.Reason)
	case step.Starts:
		node := display.NodeName(snap.Node(step.Node))
		return outcome{one: "starts on " + node, many: "start on " + node}
	case step.Desired == taskstate.Remove, step.Slot == 0 && step.Stopped.Revision == snap.Service(step.Service).GetTarget():
		return outcome{one: "stops", many: "stop"}
	}
	// The next task gets its node when this one has ended and left its room.
	refusals, all := preview.Refusals(step.Service, snap.Service(step.Service).GetTarget(), step.Slot)
	if all && !slices.ContainsFunc(refusals, func(r reconcile.Refusal) bool { return r.Node == step.Stopped.Node && r.LacksResources }) {
		return noNode(strings.Join(explain.RefusalLines(refusals), "; "))
	}
	return outcome{one: "stops, and then its next task starts", many: "stop, and then their next tasks start"}
}

// stepName returns "service.slot". Of a global service it returns the name, with the node of a task that stops.
func stepName(snap *store.Snapshot, step reconcile.Step) string {
	name := cmp.Or(snap.Service(step.Service).GetSpec().GetName(), step.Service.Short())
	switch {
	case step.Slot == 0 && step.Stopped != nil:
		return name + "." + display.NodeName(snap.Node(step.Stopped.Node))
	case step.Slot == 0:
		return name
	}
	return name + "." + strconv.FormatUint(step.Slot, 10)
}

// maxNamedTasks limits the names in a sentence. It counts the others.
const maxNamedTasks = 4

func (o outcome) sentence(names []string) string {
	last := len(names) - 1
	switch {
	case last == 0:
		return names[0] + " " + o.one + "."
	case last < maxNamedTasks:
		return strings.Join(names[:last], ", ") + " and " + names[last] + " " + o.many + "."
	}
	return fmt.Sprintf("%s and %d more %s.", strings.Join(names[:maxNamedTasks-1], ", "), len(names)-maxNamedTasks+1, o.many)
}
