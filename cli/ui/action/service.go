package action

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/spec"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/imageref"
	"github.com/skep-project/skep/internal/rollback"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

var scale = &Action{
	Name: "scale", Label: "Scale", Need: rpcv1.Need_NEED_OPERATE,
	applies: func(t Target) bool { return stays(t) && t.Service.Spec().GetReplicated() != nil },
	Plan: withPreview(setReplicas, func(t Target) Plan {
		v, replicas := t.Service, t.Service.Spec().GetReplicated().GetReplicas()
		if t.Number != nil {
			replicas = *t.Number
		}
		return Plan{
			Question: "Scale " + v.Name, Verb: "Scale", Command: fmt.Sprintf("ctl service scale %s=%d", v.Name, replicas),
			Version: version(v), Number: replicas, NumberLabel: "Tasks",
			Effects: []Effect{{Fact, summary.Service(v)}, {Fact, "The tasks that stay are not restarted."}},
		}
	}),
	Do: update(setReplicas),
}

// errNothingToDo is the result of an edit whose request must not be sent.
var errNothingToDo = errors.New("nothing to do")

func setReplicas(s *state.Service, f Form, req *controlv1.UpdateServiceRequest) (err error) {
	if s.Paused() && f.Number == s.Spec().GetReplicated().GetReplicas() { // a request without a change would continue the update
		return errNothingToDo
	}
	req.Spec, err = spec.Scale(s.Spec(), f.Number)
	return err
}

var restart = &Action{
	Name: "restart", Label: "Restart", Need: rpcv1.Need_NEED_OPERATE, applies: stays,
	Plan: withPreview(setForce, func(t Target) Plan {
		v := t.Service
		p := Plan{Question: "Restart " + v.Name + "?", Verb: "Restart", Command: "ctl service update --force " + v.Name, Version: version(v)}
		p.Number = v.GetTemplate().GetForce() + 1 // from the form, so that a double click sends the same request twice
		if p.Effects = replacement(v, v.Wanted(), v.Spec().GetUpdate()); v.IsJob() {
			p.Effects = []Effect{{Moves, "A new run starts."}}
		} else if n := v.Canaries(); n > 0 {
			p.Effects = append(replacement(v, min(n, v.Wanted()), v.Spec().GetUpdate()), Effect{Fact, "Only the canaries restart before the promotion."})
		}
		return p
	}),
	Do: update(setForce),
}

func setForce(s *state.Service, f Form, req *controlv1.UpdateServiceRequest) error {
	req.Spec, req.Template = s.Spec(), &modelv1.TaskTemplate{}
	proto.Merge(req.Template, s.GetTemplate())
	req.Template.Force = f.Number
	return nil
}

var rollBack = &Action{
	Name: "rollback", Label: "Roll back", Need: rpcv1.Need_NEED_OPERATE,
	applies: func(t Target) bool { return stays(t) && rollback.Template(t.Service.ServiceView) != nil },
	Plan: withPreview(setRollback, func(t Target) Plan {
		v, to := t.Service, summary.Version(rollback.Template(t.Service.ServiceView).GetContainer().GetImage())
		if to == summary.ServiceVersion(v) || hidesPreviousRelease(v) {
			to = "its previous settings"
		}
		return Plan{
			Question: fmt.Sprintf("Roll back %s to %s?", v.Name, to), Verb: "Roll back", Command: "ctl service rollback " + v.Name, Version: version(v),
			Effects: append(returning(v), replacement(v, v.Wanted()-len(v.In(state.Outdated)), v.Spec().GetRollback())...),
		}
	}),
	Do: update(setRollback),
}

// returning says which settings a rollback restores, and which it keeps.
func returning(v *state.Service) (effects []Effect) {
	if hidesPreviousRelease(v) {
		return []Effect{{Risk, "The service returns to the release before its last rotation or restart, and keeps rotated data. A manager with version 0.4 does not show that release."}}
	}
	now, previous := v.GetTemplate(), rollback.Template(v.ServiceView)
	if from, to := now.GetContainer().GetImage(), previous.GetContainer().GetImage(); from != to {
		withDigest := imageref.Short(from, false) == imageref.Short(to, false)
		effects = append(effects, Effect{Moves, fmt.Sprintf("The image returns from %s to %s.", imageref.Short(from, withDigest), imageref.Short(to, withDigest))})
	}
	changed := state.Where(servicespec.ChangedInTemplate(now, previous), func(name string) bool { return name != servicespec.ForcedRestart })
	if len(changed) > 0 {
		effects = append(effects, Effect{Moves, "These settings return to their previous values: " + strings.Join(changed, ", ") + "."})
	}
	if len(effects) == 0 {
		effects = []Effect{{Fact, "The previous settings of the tasks are the same as the current ones."}}
	}
	if rotations := v.GetRollback().GetRotations(); len(rotations) > 0 {
		effects = append(effects, Effect{Risk, "This cancels the rotation of " + strings.Join(rotations, ", ") + ", also for other services."})
	} else if len(previous.GetSecrets())+len(previous.GetConfigs()) > 0 {
		effects = append(effects, Effect{Fact, "Secrets and configs that were rotated keep their new data."})
	}
	if ports := v.Spec().GetPorts(); len(ports) > 0 {
		effects = append(effects, Effect{Risk, "The published ports stay open, even if the last update has added them: " + formatter.Ports(ports) + "."})
	}
	return append(effects, Effect{Fact, "The number of tasks, the labels of the service, and its policies for updates and restarts do not change."})
}

// hidesPreviousRelease reports whether a rollback skips the previous revision, and the manager has not said where it leads.
func hidesPreviousRelease(v *state.Service) bool {
	svc := v.GetService()
	skips := !slices.Contains([]uint64{0, svc.GetTarget(), svc.GetPrevious()}, svc.GetPreviousRelease())
	return skips && v.GetRollback() == nil && !rollout.CanBeCancelled(svc)
}

func setRollback(v *state.Service, _ Form, req *controlv1.UpdateServiceRequest) error {
	rollback.Request(req, v.ServiceView)
	return nil
}

var promote = &Action{
	Name: "promote", Label: "Promote", Need: rpcv1.Need_NEED_OPERATE,
	applies: func(t Target) bool { return stays(t) && t.Service.AwaitsPromotion() },
	Plan: fixed(func(t Target) Plan {
		v := t.Service
		return Plan{
			Question: fmt.Sprintf("Give version %s to all tasks of %s?", summary.ServiceVersion(v), v.Name), Verb: "Promote", Command: "ctl service promote " + v.Name,
			Version: version(v), Number: v.GetService().GetTarget(), // the managers refuse a revision that the user has not seen
			Effects: replacement(v, max(0, v.Wanted()-v.Canaries()), rollout.Of(v.GetService()).Policy),
		}
	}),
	Do: func(ctx context.Context, api controlv1.ControlClient, t Target, f Form) ([]string, error) {
		_, err := api.PromoteService(ctx, &controlv1.PromoteServiceRequest{RequestId: f.RequestID, Ref: t.Service.ID(), Revision: f.Number})
		return nil, err
	},
}

var removeService = &Action{
	Name: "remove", Label: "Remove", Need: rpcv1.Need_NEED_OPERATE, Dangerous: true, applies: stays,
	Plan: fixed(func(t Target) Plan {
		v := t.Service
		return Plan{Question: "Remove " + v.Name + "?", Verb: "Remove " + v.Name, Command: "ctl service rm " + v.Name, Version: version(v), Effects: removal(v)}
	}),
	Do: func(ctx context.Context, api controlv1.ControlClient, t Target, f Form) ([]string, error) {
		if stays(t) && version(t.Service) != f.Version { // the request has no version, and the name can be that of a new service
			return nil, errdefs.ErrConflict
		}
		_, err := api.RemoveService(ctx, &controlv1.RemoveServiceRequest{RequestId: f.RequestID, Ref: t.Service.ID()})
		return nil, err
	},
}

func removal(v *state.Service) (effects []Effect) {
	if up := v.Up(); up > 0 {
		effects = append(effects, Effect{Risk, summary.Count(up, "task") + summary.Verb(up, " stops.", " stop.")})
	}
	effects = append(effects, Effect{Risk, "The settings of the service and the logs of its tasks are deleted. This cannot be undone."})
	if ports := slices.Concat(v.Spec().GetPorts(), v.GetTemplate().GetHostPorts()); len(ports) > 0 {
		effects = append(effects, Effect{Risk, "Its ports close: " + formatter.Ports(ports) + "."})
	}
	return append(effects, Effect{Fact, "Its named volumes, secrets and configs stay."})
}

// maxListedMoves limits the moves, and the services that stay, that the plan of a balance names. It counts the others.
const maxListedMoves = 12

var balance = &Action{
	Name: "balance", Label: "Balance", Need: rpcv1.Need_NEED_OPERATE, applies: func(Target) bool { return true },
	Plan: func(ctx context.Context, api controlv1.ControlClient, _ Target) (Plan, error) {
		resp, err := api.BalanceServices(ctx, &controlv1.BalanceServicesRequest{RequestId: conn.RequestID(), DryRun: true})
		return balancePlan(resp), err
	},
	Do: func(ctx context.Context, api controlv1.ControlClient, _ Target, f Form) ([]string, error) {
		_, err := api.BalanceServices(ctx, &controlv1.BalanceServicesRequest{RequestId: f.RequestID, MaxMoves: max(1, f.Number)}) // no more than the user has seen
		return nil, err
	},
}

func balancePlan(resp *controlv1.BalanceServicesResponse) Plan {
	moves := resp.GetMoves()
	p := Plan{Question: "No task has a better place on another node.", Command: "ctl service balance", Number: uint64(len(moves))}
	if len(moves) > 0 {
		p.Verb = "Move " + summary.Count(len(moves), "task")
		p.Question = p.Verb + summary.Verb(len(moves), " to a better place?", " to better places?")
	}
	for _, m := range moves[:min(len(moves), maxListedMoves)] {
		p.Effects = append(p.Effects, Effect{Moves, fmt.Sprintf("%s.%d from %s to %s", m.GetServiceName(), m.GetSlot(), m.GetFromName(), m.GetToName())})
	}
	if more := len(moves) - maxListedMoves; more > 0 {
		p.Effects = append(p.Effects, Effect{Moves, "and " + summary.Number(more) + " more"})
	}
	stopFirst := state.Where(resp.GetServices(), func(s *controlv1.MovedService) bool { return !s.GetStartFirst() })
	if len(stopFirst) > 0 {
		p.Effects = append(p.Effects, Effect{Risk, "A task of " + summary.List(summary.Names(stopFirst, (*controlv1.MovedService).GetName)) + " stops before it starts on its new node."})
	}
	for _, v := range resp.GetSkipped()[:min(len(resp.GetSkipped()), maxListedMoves)] {
		p.Effects = append(p.Effects, Effect{Fact, v.GetName() + " stays: " + v.GetReason() + "."})
	}
	if more := len(resp.GetSkipped()) - maxListedMoves; more > 0 {
		p.Effects = append(p.Effects, Effect{Fact, summary.Count(more, "more service") + summary.Verb(more, " stays.", " stay.")})
	}
	return p
}

func stays(t Target) bool { return !t.Service.GetService().GetRemoving() }

func version(s *state.Service) uint64 { return s.GetService().GetMeta().GetVersion() }

// An edit puts the change of a form into a request.
type edit func(*state.Service, Form, *controlv1.UpdateServiceRequest) error

// withPreview returns the Plan function of an action that changes a service. It adds the first step that the managers would
// take, or why they would refuse. Without an answer, it says that effects can be missing.
func withPreview(fill edit, plan func(Target) Plan) func(context.Context, controlv1.ControlClient, Target) (Plan, error) {
	return func(ctx context.Context, api controlv1.ControlClient, t Target) (Plan, error) {
		p := plan(t)
		req := &controlv1.UpdateServiceRequest{Ref: t.Service.ID(), Version: p.Version}
		if err := fill(t.Service, Form{Number: p.Number}, req); errors.Is(err, errNothingToDo) {
			return p, nil
		} else if err != nil {
			return p, err
		}
		resp, err := api.PreviewService(ctx, &controlv1.PreviewServiceRequest{Update: req})
		if p.Effects = append(p.Effects, previewed(resp.GetEffects())...); err != nil {
			p.Effects = append(p.Effects, withoutPreview(err))
		}
		return p, nil
	}
}

// update returns the Do function of an action that changes a service. If the service is not the one of the form, the
// managers refuse the version.
func update(fill edit) func(context.Context, controlv1.ControlClient, Target, Form) ([]string, error) {
	return func(ctx context.Context, api controlv1.ControlClient, t Target, f Form) ([]string, error) {
		current, err := api.GetService(ctx, &controlv1.GetServiceRequest{Ref: t.Service.ID()}) // the target can be older than the form
		if err != nil {
			return nil, err
		}
		req := &controlv1.UpdateServiceRequest{RequestId: f.RequestID, Ref: t.Service.ID(), Version: f.Version}
		if err := fill(&state.Service{ServiceView: current.GetService()}, f, req); errors.Is(err, errNothingToDo) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		resp, err := api.UpdateService(ctx, req)
		return resp.GetWarnings(), err
	}
}

// replacement returns how a number of the tasks of a service is replaced.
func replacement(v *state.Service, tasks int, policy *modelv1.UpdateConfig) []Effect {
	if tasks <= 0 {
		return []Effect{{Fact, "No task is replaced."}}
	}
	pace := Effect{Moves, summary.Count(tasks, "task") + summary.Verb(tasks, " is", " are") + " replaced."}
	atOnce := int(policy.GetParallelism())
	if atOnce > 0 && atOnce < tasks {
		pace.Text = fmt.Sprintf("%s are replaced, %d at a time.", summary.Count(tasks, "task"), atOnce)
	}
	switch {
	case policy.GetOrder() == modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST:
		return []Effect{pace, {Fact, "Each new task starts before the old one stops."}}
	case atOnce >= tasks && tasks > 1 && !v.Spec().GetMayStopLastTask():
		return []Effect{pace, {Risk, "They stop before the new ones start, except for the last available task."}}
	case atOnce == 0 || atOnce >= tasks:
		return []Effect{pace, {Risk, summary.Verb(tasks, "It stops before the new one starts.", "They stop before the new ones start.")}}
	}
	return []Effect{pace, {Fact, "Each task stops before the new one starts."}}
}
