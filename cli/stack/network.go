package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/teamspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// checkNetwork checks a network that exists or must exist.
func (d *deployment) checkNetwork(n stackspec.Network) {
	name := n.Spec.GetName()
	have := d.have.networks[name]
	isPredefined := name == clusterspec.HostNetwork || name == clusterspec.IsolatedNetwork
	exists := isPredefined || have != nil
	switch {
	case n.External && exists && n.Spec.GetInternal() && !have.GetSpec().GetInternal():
		d.fault(n.Path.With("internal"), fmt.Errorf("the external network %s is not internal; use a network that was created with --internal", name))
	case n.External && isPredefined:
	case n.External && d.have.team != nil && !teamspec.MayJoin(d.have.team, name): // the dry run reports this network with the other broken rules
	case n.External && have == nil:
		d.fault(n.Path, missingNetwork(name))
	case !n.External && have != nil && !d.owns(have.GetSpec().GetLabels()):
		d.fault(n.Path, fmt.Errorf("network %s exists, and is not in stack %s; to use it, add: external: true", name, d.Name))
	case n.External || have == nil:
	case widerSetting(have.GetSpec(), n.Spec) != "":
		d.fault(n.Path, fmt.Errorf("network %s exists %s, and a network never changes; to move the services to a new network, %s",
			name, widerSetting(have.GetSpec(), n.Spec), renameNetwork))
	case changesNetwork(have, n.Spec):
		d.warn(n.Path, "network %s exists with other settings, and a network never changes; to move the services to a new network, %s", name, renameNetwork)
	}
}

// missingNetwork returns the error for an external network that does not exist. Users copy its command into a shell, and
// the name comes from a file, so only a valid name gets that command.
func missingNetwork(name string) error {
	var f faults.List
	f.Name("name", name)
	return cmp.Or(f.Err("external network"), fmt.Errorf("network %s does not exist; create it with: ctl network create %s", name, name))
}

// renameNetwork is the way to give the services of a stack a network with other settings.
const renameNetwork = "set its name to one that does not exist yet"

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
func changesNetwork(have *modelv1.Network, want *modelv1.NetworkSpec) bool {
	sameSubnets := len(want.GetSubnets()) == 0 || slices.Equal(want.GetSubnets(), have.GetSpec().GetSubnets())
	sameOptions := clusterspec.AllowsMetadata(have.GetSpec()) == clusterspec.AllowsMetadata(want) && clusterspec.ConnectsTeams(have.GetSpec()) == clusterspec.ConnectsTeams(want)
	return have.GetSpec().GetInternal() != want.GetInternal() || have.GetSpec().GetIpv6() != want.GetIpv6() || !sameOptions || !sameSubnets
}

// checkEncryption adds a fault for each existing network whose declaration asks for encryption in a swarm that does not encrypt. For
// a new network, the managers refuse that.
func (d *deployment) checkEncryption(ctx context.Context) error {
	asking := slices.DeleteFunc(slices.Clone(d.Networks), func(n stackspec.Network) bool {
		return d.have.networks[n.Spec.GetName()] == nil || !clusterspec.AsksForEncryption(n.Spec)
	})
	if len(asking) == 0 {
		return nil
	}
	resp, err := conn.Read(ctx, d.api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
	if err != nil || resp.GetCluster().GetSpec().GetNetworks().GetEncryption() != modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF {
		return err
	}
	for _, n := range asking {
		d.fault(n.Path.With("driver_opts", clusterspec.EncryptedOption),
			errors.New("the swarm does not encrypt its networks; remove the option, or run: ctl swarm update --data-path-encryption on"))
	}
	return nil
}
