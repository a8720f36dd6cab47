package control

import (
	"fmt"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/servicespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The functions in this file check objects for clients that report the faults of several objects
// before they create the first one. The managers check each request again. Only they can check
// references to other objects.

// CheckService returns copies of spec and template with the defaults that the managers fill in, or
// one error with all faults. old is the present spec of the service, nil for a new service. The result keeps the
// settings of old for updates and restarts that stack files do not have.
func CheckService(old, spec *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) (*modelv1.ServiceSpec, *modelv1.TaskTemplate, error) {
	spec, tpl, err := servicespec.Complete(spec, tpl)
	if err != nil {
		return nil, nil, err
	}
	if old == nil {
		old = defaultWaitModes(featurelevel.Second)
	} else if err := checkImmutableFields(old, spec); err != nil {
		return nil, nil, err
	}
	if err := fillWaitModes(featurelevel.Second, spec, old); err != nil {
		return nil, nil, err
	}
	keepPolicies(spec, old)
	keepChosenPorts(old.GetPorts(), spec.GetPorts())
	return spec, tpl, nil
}

// CheckPorts returns one error with all faults of the published ports of a service that do not depend on the
// swarm. The template has all its networks. PortUse finds the ports that the swarm itself uses.
func CheckPorts(spec *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) error {
	var f faults.List
	validatePublishedPorts(&f, spec, tpl, func(*modelv1.PublishedPort) string { return "" })
	fault := hostNetworkFault(spec, tpl)
	f.Check(fault == "", "%s", fault)
	fault = portBackendsFault(spec, fixedTasks(spec))
	f.Check(fault == "", "%s; for more, %s", fault, manyPortsHint)
	return f.Err("service " + spec.GetName())
}

// CheckServiceNetworks returns one error with all faults of the networks of a service, which refs name.
func CheckServiceNetworks(service string, refs []*controlv1.NetworkRef) error {
	var f faults.List
	validateNetworkCount(&f, len(refs))
	for i, r := range refs {
		f.Check(!slices.ContainsFunc(refs[:i], func(o *controlv1.NetworkRef) bool { return o.GetRef() == r.GetRef() }), "network %s: it is listed twice", r.GetRef())
		if !isHostNetwork(r) {
			validateAliases(&f, r.GetRef(), slices.Compact(slices.Sorted(slices.Values(r.GetAliases()))))
		}
	}
	return f.Err("service " + service)
}

// CheckServiceFiles returns one error with all faults of the references of a template to secrets and configs, by name.
func CheckServiceFiles(service string, tpl *modelv1.TaskTemplate) error {
	return checkFiles(service, proto.CloneOf(tpl), func(fileType, *modelv1.FileReference) error { return nil })
}

// CheckNewNetwork returns an error if a swarm with these networks would refuse another one, which CheckNetwork has accepted.
// Otherwise it returns the network with the subnets that its spec names.
func CheckNewNetwork(cluster *modelv1.ClusterSpec, fips bool, networks []*modelv1.Network, spec *modelv1.NetworkSpec) (*modelv1.Network, error) {
	spec, subnets, err := checkNetwork(withoutEncrypted(cluster, spec))
	if err != nil {
		return nil, err
	}
	if err := checkApproved(cluster, fips, spec.GetName()); err != nil {
		return nil, err
	}
	if len(networks) >= maxNetworks {
		return nil, fmt.Errorf("network %s: %w", spec.GetName(), refuseMoreNetworks())
	}
	for _, p := range subnets {
		for _, other := range networks {
			if block, shared := sharedBlock(p, other); shared {
				return nil, refuseOverlap(spec.GetName(), p, block, other)
			}
		}
	}
	return &modelv1.Network{Spec: spec, Subnets: spec.GetSubnets()}, nil
}

// sharedBlock returns a block that both a subnet and a network need.
func sharedBlock(subnet netip.Prefix, n *modelv1.Network) (block netip.Prefix, shared bool) {
	for b := range blocks(subnet) {
		if slices.ContainsFunc(n.GetSubnets(), func(text string) bool { return prefixOf(text).Overlaps(b) }) {
			return b, true
		}
	}
	return block, false
}

// CheckNetwork returns one error with all faults of a new network. It accepts Docker's option
// "encrypted", because the managers accept it while the swarm encrypts all networks.
func CheckNetwork(spec *modelv1.NetworkSpec) error {
	options := make(map[string]string)
	for key, value := range spec.GetOptions() {
		if key != clusterspec.EncryptedOption {
			options[key] = value
		}
	}
	_, _, err := checkNetwork(&modelv1.NetworkSpec{Name: spec.GetName(), Labels: spec.GetLabels(), Subnets: spec.GetSubnets(), Options: options})
	return err
}

// CheckFile returns one error with all faults of a new secret or config. The error does not contain
// the data.
func CheckFile(kind modelv1.FileKind, spec *modelv1.FileSpec, data []byte) error {
	if kind == modelv1.FileKind_FILE_KIND_SECRET {
		return secrets.check(spec, data)
	}
	return configs.check(spec, data)
}
