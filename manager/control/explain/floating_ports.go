package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase/floatingport"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/floating"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxListedPorts limits the ports that a finding names. It counts the others.
const maxListedPorts = 5

// A hostPortReport explains the host ports of one service at one floating address.
type hostPortReport struct {
	*explainer
	address  *modelv1.FloatingAddress
	decision *floating.HostPorts
	service  *modelv1.Service
	// onlyFaults omits the ports that work or are closed on purpose, and what the explanation of a service has anyway.
	onlyFaults bool
}

// hostPortsOf returns the decision for an address. The services outside the caller's teams count as rivals too.
func (e *explainer) hostPortsOf(a *modelv1.FloatingAddress) *floating.HostPorts {
	return floating.HostPortsOf(e.snap.Whole(), a)
}

// hostPortsAt adds what an address does with the host ports of all services.
func (e *explainer) hostPortsAt(a *modelv1.FloatingAddress) {
	decision := e.hostPortsOf(a)
	for svc := range e.snap.Services() {
		if !svc.GetRemoving() {
			hostPortReport{explainer: e, address: a, decision: decision, service: svc}.addAll()
		}
	}
}

// unforwardedPorts adds the host ports of a service that a floating address should forward, but does not.
func (e *explainer) unforwardedPorts(svc *modelv1.Service) {
	for _, a := range e.snap.Cluster().GetFloatingAddresses() {
		hostPortReport{explainer: e, address: a, decision: e.hostPortsOf(a), service: svc, onlyFaults: true}.addAll()
	}
}

// addAll explains the revisions that have running tasks, or else the target revision.
func (r hostPortReport) addAll() {
	if r.address.GetUnannounced() { // it is like any other address of a node
		return
	}
	publisher := floating.PublisherOf(r.snap, r.service)
	for _, revision := range publisher.Revisions {
		r.addRevision(revision, publisher)
	}
}

// addRevision explains the host ports of a revision.
func (r hostPortReport) addRevision(revision *modelv1.Revision, publisher floating.Publisher) {
	x, ports := id.Of(r.service.GetId()), revision.GetTemplate().GetHostPorts()
	inspect := "ctl service inspect --pretty " + r.service.GetSpec().GetName()
	switch r.decision.Reach(x, revision) {
	case floating.HostNetwork:
		r.note(rankNoted, ports, "closed", inspect, "the service uses the network of the hosts, and a floating address does not serve processes of a host")
	case floating.Internal:
		r.note(rankNoted, ports, "closed", inspect, r.whyInternal(revision))
	case floating.Forwarded:
		forwarded := r.decision.Forwarded(x, revision)
		if rest := slices.DeleteFunc(slices.Clone(ports), func(p *modelv1.PublishedPort) bool { return slices.Contains(forwarded, p) }); len(rest) > 0 {
			r.addContested(rest, publisher, inspect)
		}
		if len(forwarded) > 0 {
			r.addForwarded(forwarded, publisher)
		}
	}
}

// whyInternal returns why the tasks of a revision cannot run on any node that may hold the address.
func (r hostPortReport) whyInternal(revision *modelv1.Revision) string {
	var outside []*modelv1.Node
	for n := range r.snap.Nodes() {
		if r.decision.LacksOnlySubnet(n, r.address, id.Of(r.service.GetId()), revision) {
			outside = append(outside, n)
		}
	}
	if len(outside) == 0 {
		return "the constraints of the service do not allow any node that may hold the address"
	}
	return "the constraints allow the service and the address on " + display.NodeNames(outside) +
		", but no link there is connected to the subnet of the address"
}

// addContested adds the ports that have a rival, at which only a task on the holder answers.
func (r hostPortReport) addContested(ports []*modelv1.PublishedPort, publisher floating.Publisher, command string) {
	evidence := []string{
		"these services publish the same port: " + r.rivals(ports),
		"choose another port, or give the address and the other services constraints that have no node in common",
	}
	for _, holder := range floatingspec.Holders(r.snap.Nodes(), r.address.GetAddress()) {
		if refused := r.decision.Refused(holder, publisher, ports); len(refused) > 0 {
			r.report(rankFailing, refused, floatingport.Refused(display.NodeName(holder)), command, evidence...)
			ports = slices.DeleteFunc(ports, func(p *modelv1.PublishedPort) bool { return slices.Contains(refused, p) })
		}
	}
	if len(ports) > 0 {
		r.report(rankDegraded, ports, "not forwarded to other nodes", command, evidence...)
	}
}

// addForwarded adds whether the clients of ports reach a task.
func (r hostPortReport) addForwarded(ports []*modelv1.PublishedPort, publisher floating.Publisher) {
	service := r.service.GetSpec().GetName()
	switch {
	case r.snap.FeatureLevel() < featurelevel.Floor: // the operator must learn before the rise that it opens the port
		r.note(rankNoted, ports, "not forwarded yet, but will be served at feature level 6", "ctl service inspect --pretty "+service,
			"to keep the service internal, give the address and the service constraints that have no node in common")
	case len(publisher.Running) == 0:
		r.note(rankDegraded, ports, "refused, because the service has no running task", "ctl explain "+service)
	default:
		r.note(rankNoted, ports, "served, also through nodes without a task", "ctl service ps "+service)
	}
}

// rivals names the services that also publish one of the ports.
func (r hostPortReport) rivals(ports []*modelv1.PublishedPort) string {
	var all []id.ID
	for _, p := range ports {
		all = append(all, r.decision.Rivals(id.Of(r.service.GetId()), portspec.Of(p))...)
	}
	names := make([]string, len(all))
	for i, x := range all {
		names[i] = cmp.Or(r.snap.Service(x).GetSpec().GetName(), "a service outside your teams")
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ", ")
}

// note is like report, for a finding that only the explanation of the address has.
func (r hostPortReport) note(rank rank, ports []*modelv1.PublishedPort, state, command string, evidence ...string) {
	if !r.onlyFaults {
		r.report(rank, ports, state, command, evidence...)
	}
}

// report adds the state of some ports, unless another revision has had the same result.
func (r hostPortReport) report(rank rank, ports []*modelv1.PublishedPort, state, command string, evidence ...string) {
	var texts []string
	for _, p := range ports[:min(len(ports), maxListedPorts)] {
		texts = append(texts, portspec.Of(p).String())
	}
	list := strings.Join(texts, ", ")
	if more := len(ports) - len(texts); more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	format := "%s: port %s of service %s is %s"
	if len(ports) > 1 {
		format = "%s: ports %s of service %s are %s"
	}
	cause := fmt.Sprintf(format, r.address.GetAddress(), list, r.service.GetSpec().GetName(), state)
	if !slices.ContainsFunc(r.found, func(f finding) bool { return f.GetCause() == cause }) {
		r.add(rank, cause, command, evidence...)
	}
}
