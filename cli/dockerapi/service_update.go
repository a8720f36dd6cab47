package dockerapi

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/servicespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fillUpdate fills in the changes that lead from a service to want. Clients send back the spec that they
// got, which has no settings that only Skep has. So only what differs from that spec changes.
func fillUpdate(req *controlv1.UpdateServiceRequest, v *controlv1.ServiceView, want serviceSpec) error {
	shown, err := fromDocker(storedSpec(v, v.GetTemplate(), false))
	if err != nil {
		return err
	}
	// A policy for updates has settings that only Skep has, so it is never removed or replaced as a whole.
	for _, s := range []*modelv1.ServiceSpec{shown.spec, want.spec} {
		s.Update, s.Rollback = cmp.Or(s.GetUpdate(), servicespec.DefaultUpdate()), cmp.Or(s.GetRollback(), servicespec.DefaultUpdate())
	}
	req.Spec, req.Template = proto.CloneOf(v.GetService().GetSpec()), proto.CloneOf(v.GetTemplate())
	mergeChanges(req.GetSpec().ProtoReflect(), shown.spec.ProtoReflect(), want.spec.ProtoReflect())
	mergeChanges(req.GetTemplate().ProtoReflect(), shown.template.ProtoReflect(), want.template.ProtoReflect())
	keepProbe(req.GetTemplate().GetContainer(), v.GetTemplate().GetContainer().GetHealth())
	keepHealthAction(req.GetTemplate().GetContainer(), v.GetTemplate().GetContainer().GetHealth())
	keepNoHelper(req.GetTemplate().GetContainer(), v.GetTemplate().GetContainer().GetHealth())
	servicespec.KeepMaxDelay(req.GetSpec(), v.GetService().GetSpec())
	if !proto.Equal(req.GetTemplate().GetContainer(), v.GetTemplate().GetContainer()) {
		servicespec.KeepSnapshots(req.GetTemplate(), v.GetTemplate())
	}
	clusterspec.SetPlatforms(req.GetTemplate(), platformsAfter(v.GetTemplate(), shown.template, want.template))
	req.NetworksRm, req.NetworksAdd = networkChanges(v, want.networks)
	servicespec.DropRedundantNoNewPrivileges(req.GetTemplate(), v.GetTemplate(), func(t *modelv1.TaskTemplate) bool {
		return len(req.GetNetworksRm())+len(req.GetNetworksAdd()) == 0 && proto.Equal(t, v.GetTemplate())
	})
	return nil
}

// keepProbe keeps a stored probe, which clients do not see, unless the update has set a command or NONE.
func keepProbe(merged *modelv1.ContainerSpec, stored *modelv1.HealthCheck) {
	switch {
	case merged == nil || stored.GetProbe() == nil:
	case merged.GetHealth() == nil:
		merged.Health = proto.CloneOf(stored)
	case !slices.Equal(merged.GetHealth().GetTest(), stored.GetTest()):
		merged.Health.Probe = nil
	}
}

// keepHealthAction keeps a stored action, which clients do not see, unless the update has turned the check off.
func keepHealthAction(merged *modelv1.ContainerSpec, stored *modelv1.HealthCheck) {
	if merged == nil || !containerspec.Withdraws(stored) {
		return
	}
	merged.Health = cmp.Or(merged.GetHealth(), &modelv1.HealthCheck{})
	merged.Health.Action = stored.GetAction()
	if slices.Equal(merged.GetHealth().GetTest(), []string{containerspec.TestNone}) {
		merged.Health.Action = modelv1.HealthAction_HEALTH_ACTION_UNSPECIFIED
	}
}

// keepNoHelper keeps that stored setting, which clients do not see. The image can have a check even if the update has none.
func keepNoHelper(merged *modelv1.ContainerSpec, stored *modelv1.HealthCheck) {
	if merged != nil && stored.GetNoHelper() {
		merged.Health = cmp.Or(merged.GetHealth(), &modelv1.HealthCheck{})
		merged.Health.NoHelper = true
	}
}

// keepReplicas keeps the number of replicas if an update has none, as "docker stack deploy" sends a service without one.
// Docker sets it to 1, and so undoes each "service scale".
func keepReplicas(want *modelv1.ServiceSpec, sent swarm.ServiceMode, stored *modelv1.ServiceSpec) {
	if want.GetReplicated() != nil && (sent.Replicated == nil || sent.Replicated.Replicas == nil) {
		servicespec.KeepReplicas(want, stored)
	}
}

// mergeChanges applies the differences between shown and want to stored.
func mergeChanges(stored, shown, want protoreflect.Message) {
	fields := want.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		was, is := shown.Has(f), want.Has(f)
		switch {
		case !was && !is, was && is && sameValue(f, shown.Get(f), want.Get(f)):
		case !is:
			stored.Clear(f)
		case was && stored.Has(f) && f.Message() != nil && !f.IsList() && !f.IsMap():
			mergeChanges(stored.Mutable(f).Message(), shown.Get(f).Message(), want.Get(f).Message())
		default:
			stored.Set(f, want.Get(f))
		}
	}
}

// sameValue reports whether two values of a field are equal. The order of objects does not matter: the docker command sorts
// the mounts of a service in each update, and that must not replace the tasks.
func sameValue(f protoreflect.FieldDescriptor, a, b protoreflect.Value) bool {
	if !f.IsList() || f.Message() == nil || a.List().Len() != b.List().Len() {
		return a.Equal(b)
	}
	return slices.Equal(sortedTexts(a.List()), sortedTexts(b.List()))
}

// sortedTexts returns the encoded messages of a list in the order of their bytes.
func sortedTexts(list protoreflect.List) []string {
	texts := make([]string, list.Len())
	for i := range texts {
		text, _ := proto.MarshalOptions{Deterministic: true}.Marshal(list.Get(i).Message().Interface()) // fails only for invalid UTF-8, which JSON cannot have
		texts[i] = string(text)
	}
	slices.Sort(texts)
	return texts
}

// networkChanges returns the networks that a service leaves and joins, so that it has those in want. No
// networks in want mean the default, which the service may have already.
func networkChanges(v *controlv1.ServiceView, want []*controlv1.NetworkRef) (leave []string, join []*controlv1.NetworkRef) {
	have := v.GetTemplate().GetNetworks()
	if len(want) == 0 && (len(have) == 0 || len(have) == 1 && networkName(v, have[0]) == clusterspec.IsolatedNetwork) {
		return nil, nil
	}
	same := func(ref *controlv1.NetworkRef, m *modelv1.NetworkMembership) bool {
		return (ref.GetRef() == idText(m.GetNetwork()) || ref.GetRef() == networkName(v, m)) && slices.Equal(ref.GetAliases(), m.GetAliases())
	}
	if slices.EqualFunc(want, have, same) || len(have) == 0 && len(want) == 1 && want[0].GetRef() == hostNetwork {
		return nil, nil
	}
	for _, m := range have {
		leave = append(leave, idText(m.GetNetwork()))
	}
	return leave, want
}

// networkName returns the name of a service's network.
func networkName(v *controlv1.ServiceView, m *modelv1.NetworkMembership) string {
	for _, n := range v.GetNetworks() {
		if slices.Equal(n.GetId(), m.GetNetwork()) {
			return n.GetName()
		}
	}
	return ""
}
