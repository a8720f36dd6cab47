package deployments

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/teamspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// networkSteps returns a step for each network. Those with subnets of their own come first, so that the managers do not choose these
// subnets for the others. A missing external network is a fault, and the dry run creates it, because it would otherwise refuse each
// service in that network.
func (p *planner) networkSteps() (steps []*plannedStep) {
	networks := slices.Clone(p.wanted.GetNetworks())
	slices.SortStableFunc(networks, func(a, b *modelv1.StackNetwork) int {
		return cmp.Compare(min(1, len(b.GetSpec().GetSubnets())), min(1, len(a.GetSpec().GetSubnets())))
	})
	for _, n := range networks {
		have := p.snap.NetworkByName(n.GetSpec().GetName())
		p.checkNetwork(n, have)
		step := &plannedStep{path: n.GetPath(), DeploymentStep: &modelv1.DeploymentStep{
			Name: n.GetSpec().GetName(), Wanted: &modelv1.DeploymentStep_Network{Network: n}, Status: &modelv1.StepStatus{State: stepDone}}}
		if have == nil && (!n.GetExternal() || p.hasFault(n.GetPath())) {
			step.Status = &modelv1.StepStatus{Action: creates}
			step.trial = &controlv1.TrialChange{Request: &controlv1.TrialChange_CreateNetwork{CreateNetwork: &controlv1.CreateNetworkRequest{Spec: n.GetSpec()}}}
		}
		steps = append(steps, step)
	}
	return steps
}

// renameNetwork is the way to give the services of a stack a network with other settings.
const renameNetwork = "a network never changes; to move the services to a new network, set its name to one that does not exist yet"

// checkNetwork checks a network that exists or must exist. have can be nil.
func (p *planner) checkNetwork(n *modelv1.StackNetwork, have *modelv1.Network) {
	want, name, at, isExternal := n.GetSpec(), n.GetSpec().GetName(), n.GetPath(), n.GetExternal()
	isPredefined := name == clusterspec.HostNetwork || name == clusterspec.IsolatedNetwork
	exists := isPredefined || have != nil
	switch {
	case isExternal && exists && want.GetInternal() && !have.GetSpec().GetInternal():
		p.fault(below(at, "internal"), "the external network %s is not internal; use a network that was created with --internal", name)
	case isExternal && isPredefined:
	case isExternal && p.team != nil && !teamspec.MayJoin(p.team, name): // the dry run reports this network with the other broken rules
	case isExternal && have == nil:
		p.fault(at, "%v", missingNetwork(name))
	case isExternal || have == nil:
	case stackOf(have.GetSpec().GetLabels()) != p.wanted.GetName():
		p.fault(at, "network %s exists, and is not in stack %s; to use it, add: external: true", name, p.wanted.GetName())
	case widerSetting(have.GetSpec(), want) != "":
		p.fault(at, "network %s exists %s, and %s", name, widerSetting(have.GetSpec(), want), renameNetwork)
	case changesNetwork(have.GetSpec(), want):
		p.warn(at, "network %s exists with other settings, and %s", name, renameNetwork)
	}
	isPlain := p.snap.Cluster().GetSpec().GetNetworks().GetEncryption() == modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF
	if have != nil && isPlain && clusterspec.AsksForEncryption(want) { // for a new network, the admission refuses that
		p.fault(below(at, "driver_opts", clusterspec.EncryptedOption), "the swarm does not encrypt its networks; remove the option, or run: ctl swarm update --data-path-encryption on")
	}
}

// missingNetwork returns the error for an external network that does not exist. Users copy its command into a shell, and
// the name comes from a file, so only a valid name gets that command.
func missingNetwork(name string) error {
	var f faults.List
	f.Name("name", name)
	return cmp.Or(f.Err("external network"), fmt.Errorf("network %s does not exist; create it with: ctl network create %s", name, name))
}

// widerSetting describes a setting with which the containers in a network reach more than want allows, or returns "".
func widerSetting(have, want *modelv1.NetworkSpec) string {
	if want.GetInternal() && !have.GetInternal() {
		return "without internal: true"
	}
	for _, option := range []string{clusterspec.MetadataOption, clusterspec.TeamsOption} {
		if value := have.GetOptions()[option]; value != "" && want.GetOptions()[option] == "" {
			return fmt.Sprintf("with the option %s=%s", option, value)
		}
	}
	return ""
}

// changesNetwork reports whether a network exists with other settings than those in want.
func changesNetwork(have, want *modelv1.NetworkSpec) bool {
	sameSubnets := len(want.GetSubnets()) == 0 || slices.Equal(want.GetSubnets(), have.GetSubnets())
	sameOptions := clusterspec.AllowsMetadata(have) == clusterspec.AllowsMetadata(want) && clusterspec.ConnectsTeams(have) == clusterspec.ConnectsTeams(want)
	return have.GetInternal() != want.GetInternal() || have.GetIpv6() != want.GetIpv6() || !sameOptions || !sameSubnets
}
