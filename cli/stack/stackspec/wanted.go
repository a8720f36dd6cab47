package stackspec

import (
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var (
	conditions = map[Condition]modelv1.DependencyCondition{
		Healthy: modelv1.DependencyCondition_DEPENDENCY_CONDITION_HEALTHY, Completed: modelv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED,
	}
	declarations = map[Declaration]modelv1.FirstData{Supplied: modelv1.FirstData_FIRST_DATA_SUPPLIED, Generated: modelv1.FirstData_FIRST_DATA_GENERATED}
)

// Wanted returns the objects of a stack without faults as the leader takes them. The result shares their values.
func (s *Stack) Wanted() *controlv1.WantedStack {
	out := &controlv1.WantedStack{Name: s.Name, InactiveServices: s.Inactive}
	for _, n := range s.Networks {
		out.Networks = append(out.Networks, &modelv1.StackNetwork{Path: n.Path, Spec: n.Spec, External: n.External})
	}
	for _, f := range s.Files {
		out.Files = append(out.Files, &modelv1.StackFile{Path: f.Path, Kind: f.Kind, Spec: f.Spec, Data: f.Data, External: f.External, FirstData: declarations[f.Declared]})
	}
	for _, svc := range s.Services {
		wanted := &modelv1.StackService{Path: svc.Path, Spec: svc.Spec, Template: svc.Template,
			DefaultReplicas: svc.DefaultReplicas, NotExclusive: svc.NotExclusive, Canaries: svc.Canaries, RunOnDeploy: svc.RunOnDeploy}
		for _, ref := range svc.Networks {
			wanted.Networks = append(wanted.Networks, &modelv1.StackMembership{Network: ref.GetRef(), Aliases: ref.GetAliases()})
		}
		for _, on := range svc.DependsOn {
			wanted.DependsOn = append(wanted.DependsOn, &modelv1.Dependency{Path: on.Path, Service: on.Service, Condition: conditions[on.Condition], Optional: on.Optional})
		}
		out.Services = append(out.Services, wanted)
	}
	return out
}
