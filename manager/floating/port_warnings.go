package floating

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxPortWarnings limits the warnings for one change. One more line counts the others.
	maxPortWarnings = 10
	// maxNamedPorts limits the ports that a warning names. It counts the others.
	maxNamedPorts = 5
)

// An exposure states what the clients of an address get at a host port of a service. A higher value admits more clients.
type exposure uint8

const (
	closed exposure = iota
	shared          // the service has a rival
	open
)

// exposures contains the host ports that are not closed at one address, by service.
type exposures map[id.ID]map[portspec.Port]exposure

// of returns the exposure of a port of a service, which may be nil. An address serves each port of every node, so a port that changes
// its mode can stay open.
func (e exposures) of(svc *modelv1.Service, port portspec.Port) exposure {
	if slices.ContainsFunc(svc.GetSpec().GetPorts(), func(p *modelv1.PublishedPort) bool { return portspec.Of(p) == port }) {
		return open
	}
	x, _ := id.FromBytes(svc.GetId()) // a zero id has no ports
	return e[x][port]
}

// A portChange lists the ports of one service that get the same new exposure at an address.
type portChange struct {
	address string
	service id.ID
	to      exposure
	ports   []portspec.Port
}

// PortWarnings returns a warning for each service whose host ports open or close at a floating address between two states. The ports
// that open come first. A new service is expected to open its own ports, so that gets no warning. The warnings name only the services
// in the scope of after.
//
// New roles and new revisions take effect later, when no command can warn. So PortWarnings compares the states as if they had.
func PortWarnings(before, after *store.Snapshot) (warnings []string) {
	var changes []portChange
	for _, a := range after.Cluster().GetFloatingAddresses() {
		if floatingspec.IsAnnounced(a) {
			changes = append(changes, portChangesAt(a, before.Whole(), after.Whole())...)
		}
	}
	slices.SortStableFunc(changes, func(a, b portChange) int { return cmp.Compare(b.to, a.to) })
	for _, c := range changes[:min(len(changes), maxPortWarnings)] {
		warnings = append(warnings, c.warning(after))
	}
	if more := len(changes) - len(warnings); more > 0 {
		warnings = append(warnings, fmt.Sprintf("more ports open or close at floating addresses (warnings left out: %d); %q lists the ports of an address",
			more, floatingspec.ExplainCommand("ADDRESS")))
	}
	return warnings
}

// portChangesAt compares the decisions for one address. The result is in the order of the service ids.
func portChangesAt(a *modelv1.FloatingAddress, before, after *store.Snapshot) (changes []portChange) {
	// Another service keeps both revisions, because its update can stay paused for a long time.
	revisions := func(x id.ID, svc *modelv1.Service) []uint64 {
		if before.Service(x).GetTarget() != after.Service(x).GetTarget() {
			return []uint64{svc.GetTarget()}
		}
		return currentAndTarget(x, svc)
	}
	was, is := exposuresAt(a, before, revisions), exposuresAt(a, after, revisions)
	for _, x := range slices.SortedFunc(maps.Keys(is), id.Compare) {
		all := map[portspec.Port]exposure{}
		maps.Copy(all, was[x])
		maps.Copy(all, is[x])
		changed := map[exposure][]portspec.Port{}
		for port := range all {
			from, to := was.of(before.Service(x), port), is.of(after.Service(x), port)
			if isExpected := to == open && before.Service(x) == nil; to != from && !isExpected {
				changed[to] = append(changed[to], port)
			}
		}
		for _, to := range slices.Sorted(maps.Keys(changed)) {
			changes = append(changes, portChange{address: a.GetAddress(), service: x, to: to, ports: changed[to]})
		}
	}
	return changes
}

// exposuresAt has an element for each service that is not being removed.
func exposuresAt(a *modelv1.FloatingAddress, snap *store.Snapshot, revisions revisionChoice) exposures {
	decision, all := decideHostPorts(snap, a, requestedNodes(snap), revisions), exposures{}
	for svc := range snap.Services() {
		x, err := id.FromBytes(svc.GetId())
		if err != nil || svc.GetRemoving() {
			continue
		}
		all[x] = map[portspec.Port]exposure{}
		for _, number := range revisions(x, svc) {
			r := snap.Revision(x, number)
			ports := r.GetTemplate().GetHostPorts()
			if len(ports) == 0 || decision.Reach(x, r) != Forwarded {
				continue
			}
			for _, p := range ports {
				port := portspec.Of(p)
				if all[x][port] = open; len(decision.Rivals(x, port)) > 0 {
					all[x][port] = shared
				}
			}
		}
	}
	return all
}

// requestedNodes returns the nodes with the roles that their specs request.
func requestedNodes(snap *store.Snapshot) (nodes []*modelv1.Node) {
	for n := range snap.Nodes() {
		if role := cmp.Or(n.GetSpec().GetRole(), n.GetRole()); role != n.GetRole() {
			n = proto.CloneOf(n)
			n.Role = role
		}
		nodes = append(nodes, n)
	}
	return nodes
}

// warning names the service only if it is in the scope of snap.
func (c portChange) warning(snap *store.Snapshot) string {
	service := "a service outside your teams"
	if svc := snap.Service(c.service); svc != nil {
		service = "service " + svc.GetSpec().GetName()
	}
	subject := fmt.Sprintf("port %s of %s is", listPorts(c.ports), service)
	if len(c.ports) > 1 {
		subject = fmt.Sprintf("ports %s of %s are", listPorts(c.ports), service)
	}
	state := map[exposure]string{
		open:   "open at the floating address %s",
		shared: "shared with another service at the floating address %s, so only a task on the holder answers",
		closed: "closed at the floating address %s",
	}[c.to]
	return fmt.Sprintf("%s now %s; %q shows why", subject, fmt.Sprintf(state, c.address), floatingspec.ExplainCommand(c.address))
}

func listPorts(ports []portspec.Port) string {
	ports = slices.SortedFunc(slices.Values(ports), func(a, b portspec.Port) int {
		return cmp.Or(cmp.Compare(a.Number, b.Number), cmp.Compare(a.String(), b.String()))
	})
	var texts []string
	for _, p := range ports[:min(len(ports), maxNamedPorts)] {
		texts = append(texts, p.String())
	}
	list := strings.Join(texts, ", ")
	if more := len(ports) - len(texts); more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	return list
}
