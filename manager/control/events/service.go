package events

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func serviceEntry(x id.ID, svc *modelv1.Service) Entry {
	return Entry{
		Event:  &controlv1.Event{Type: TypeService, Id: x.Bytes(), Name: svc.GetSpec().GetName()},
		Labels: svc.GetSpec().GetLabels(), Service: x,
	}
}

// service adds the events of a changed service.
func (eb *eventBuilder) service(x id.ID, old, svc *modelv1.Service) {
	switch {
	case old == nil && svc == nil:
	case old == nil:
		attributes := map[string]string{"image": image(eb.after, svc), "mode": mode(svc)}
		if r := svc.GetSpec().GetReplicated(); r != nil {
			attributes["replicas"] = decimal(r.GetReplicas())
		}
		eb.add(serviceEntry(x, svc), "create", "", attributes)
		eb.runs(x, nil, svc)
	case svc == nil:
		if !old.GetRemoving() {
			eb.add(serviceEntry(x, old), "remove", "", nil)
		}
		eb.add(serviceEntry(x, old), "destroy", "", nil)
	case svc.GetRemoving() && !old.GetRemoving():
		eb.add(serviceEntry(x, svc), "remove", "", nil)
	default:
		eb.serviceEdit(x, old, svc)
	}
}

// updateActions maps the states of an update to actions.
var updateActions = map[modelv1.UpdateState]string{
	modelv1.UpdateState_UPDATE_STATE_PAUSED:             "update-paused",
	modelv1.UpdateState_UPDATE_STATE_COMPLETED:          "update-completed",
	modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED:   "rollback-started",
	modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED:    "rollback-paused",
	modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED: "rollback-completed",
}

// serviceEdit adds one event for a change by an operator and one for the progress of the
// update.
func (eb *eventBuilder) serviceEdit(x id.ID, old, svc *modelv1.Service) {
	attributes := make(map[string]string)
	was, is := old.GetUpdate().GetState(), svc.GetUpdate().GetState()
	addChange(attributes, "updatestate", updateState(was), updateState(is))
	turn := updateActions[is]
	if was == is {
		turn = ""
	}
	if eb.edited(old, svc, attributes) || was != is && turn == "" {
		eb.addCause(old, svc, attributes)
		eb.add(serviceEntry(x, svc), "update", "", attributes)
	}
	if turn != "" {
		attributes := make(map[string]string)
		addChange(attributes, "updatestate", updateState(was), updateState(is))
		eb.add(serviceEntry(x, svc), turn, svc.GetUpdate().GetMessage(), attributes)
	}
	if r := rollout.Of(svc); r.AwaitsPromotion && !rollout.Of(old).AwaitsPromotion {
		eb.add(serviceEntry(x, svc), "canary-passed", "", map[string]string{"canaries": decimal(r.Canaries), "revision": decimal(svc.GetTarget())})
	}
	eb.runs(x, old, svc)
}

// edited adds the changed attributes and reports whether an operator changed the service.
func (eb *eventBuilder) edited(old, svc *modelv1.Service, attributes map[string]string) bool {
	addChange(attributes, "name", old.GetSpec().GetName(), svc.GetSpec().GetName())
	if a, b := old.GetSpec().GetReplicated(), svc.GetSpec().GetReplicated(); a != nil && b != nil {
		addChange(attributes, "replicas", decimal(a.GetReplicas()), decimal(b.GetReplicas()))
	}
	addLabelChanges(attributes, old.GetSpec().GetLabels(), svc.GetSpec().GetLabels())
	changed := servicespec.ChangedInSpec(old.GetSpec(), svc.GetSpec())
	if old.GetTarget() != svc.GetTarget() {
		changed = slices.Concat(servicespec.ChangedInTemplate(template(eb.before, old), template(eb.after, svc)), changed)
		addChange(attributes, "revision", decimal(old.GetTarget()), decimal(svc.GetTarget()))
		addChange(attributes, "image", image(eb.before, old), image(eb.after, svc))
	}
	if len(changed) > 0 {
		attributes["changed"] = strings.Join(changed, ", ")
	}
	addChange(attributes, "canaries", decimal(rollout.Of(old).Canaries), decimal(rollout.Of(svc).Canaries))
	return old.GetTarget() != svc.GetTarget() || old.GetCanaries() != svc.GetCanaries() || !proto.Equal(old.GetSpec(), svc.GetSpec())
}

// addCause says that a change is a rollback or a balance, and whether the swarm has begun it by itself.
func (eb *eventBuilder) addCause(old, svc *modelv1.Service, attributes map[string]string) {
	switch {
	case rollout.StartsRollback(old, svc):
		attributes["cause"] = "rollback"
	case len(old.GetMoves()) == 0 && len(svc.GetMoves()) > 0:
		attributes["cause"] = "balance"
	default:
		return
	}
	if eb.automatic {
		attributes["automatic"] = "true"
	}
}

func updateState(u modelv1.UpdateState) string {
	if u == modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED {
		return ""
	}
	return enumText(u.String(), "UPDATE_STATE_")
}

func image(snap *store.Snapshot, svc *modelv1.Service) string {
	return template(snap, svc).GetContainer().GetImage()
}

func template(snap *store.Snapshot, svc *modelv1.Service) *modelv1.TaskTemplate {
	x, err := id.FromBytes(svc.GetId())
	if err != nil {
		return nil
	}
	return snap.Revision(x, svc.GetTarget()).GetTemplate()
}

func mode(svc *modelv1.Service) string {
	return servicemode.Name(svc.GetSpec())
}
