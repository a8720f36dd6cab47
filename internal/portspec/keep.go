package portspec

import (
	"slices"

	"google.golang.org/protobuf/proto"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A limit belongs to the port of the containers, and only an explicit "from" changes it. All published ports that lead to one
// target have the same clients, also a new port and a port that a rollback restores.

// Limits has the clients of each target of a service.
type Limits struct {
	// byTarget has an empty list for a target that all clients can reach.
	byTarget map[Port][]string
	// byPublished contains only limited ports. It keeps a port limited that moves to a new target.
	byPublished map[Port][]string
}

// LimitsOf returns the limits of the ports that a service has now. earlier are the revisions to which the service can return.
// Only their limits count, because an open port there does not show what the user wants today.
func LimitsOf(now []*modelv1.PublishedPort, earlier ...*modelv1.TaskTemplate) Limits {
	l := Limits{byTarget: map[Port][]string{}, byPublished: map[Port][]string{}}
	for _, p := range now {
		l.add(p)
	}
	for _, tpl := range earlier {
		for _, p := range tpl.GetHostPorts() {
			if IsLimited(p) {
				l.add(p)
			}
		}
	}
	return l
}

// Closes reports whether the ports next can refuse a client that the ports old lead to a container.
func Closes(old, next []*modelv1.PublishedPort) bool {
	byPublished := make(map[Port]*modelv1.PublishedPort, len(next))
	for _, p := range next {
		byPublished[Of(p)] = p
	}
	return slices.ContainsFunc(old, func(was *modelv1.PublishedPort) bool {
		is := byPublished[Of(was)]
		switch {
		case is.GetTarget() != was.GetTarget():
			return true
		case IsLimited(is) && IsLimited(was):
			return slices.ContainsFunc(was.GetFrom(), func(clients string) bool { return !includes(is.GetFrom(), clients) })
		}
		return IsLimited(is)
	})
}

// includes reports whether one entry of a stored list "from" has all these clients.
func includes(from []string, clients string) bool {
	inner, _ := ParseClients(clients) // an invalid prefix is in no other one
	return slices.Contains(from, clients) || slices.ContainsFunc(from, func(text string) bool {
		outer, _ := ParseClients(text)
		return outer.Bits() <= inner.Bits() && outer.Contains(inner.Addr())
	})
}

func (l Limits) add(p *modelv1.PublishedPort) {
	if _, known := l.byTarget[targetOf(p)]; !known {
		l.byTarget[targetOf(p)] = p.GetFrom()
	}
	if _, known := l.byPublished[Of(p)]; !known && IsLimited(p) {
		l.byPublished[Of(p)] = p.GetFrom()
	}
}

func targetOf(p *modelv1.PublishedPort) Port { return Port{Number: p.GetTarget(), UDP: Of(p).UDP} }

// forTargets returns the clients for the targets of ports. It omits a target about which l knows nothing.
func (l Limits) forTargets(ports []*modelv1.PublishedPort) map[Port][]string {
	clients := map[Port][]string{}
	for _, p := range ports {
		if from, known := l.byTarget[targetOf(p)]; known {
			clients[targetOf(p)] = from
		} else if from, isLimited := l.byPublished[Of(p)]; isLimited && !IsLimited(p) {
			clients[targetOf(p)] = from
		}
	}
	return clients
}

// Keep gives each port of a request without "from" its limit, and returns these ports. So a client that does not know "from" cannot
// open a port. Keep removes [AllClients] from a port that is open already, so that the port equals the stored one.
func (l Limits) Keep(ports []*modelv1.PublishedPort) (kept []*modelv1.PublishedPort) {
	clients := l.forTargets(ports)
	for _, p := range ports {
		switch from, known := clients[targetOf(p)]; {
		case len(p.GetFrom()) == 0 && len(from) > 0:
			p.From, kept = slices.Clone(from), append(kept, p)
		case removesLimit(p) && known && len(from) == 0:
			p.From = nil
		}
	}
	return kept
}

// KeptWarning is the warning for a result of [Limits.Keep] that is not empty. open is how the user writes [AllClients].
func KeptWarning(kept []*modelv1.PublishedPort, open string) string {
	return DescribeLimits(kept) + ", because a limit stays until you remove it with " + open
}

// Remove gives the ports of a request with [AllClients] their stored form. It returns those that had a limit.
func (l Limits) Remove(ports []*modelv1.PublishedPort) (opened []*modelv1.PublishedPort) {
	clients := l.forTargets(ports)
	for _, p := range ports {
		if !removesLimit(p) {
			continue
		}
		if p.From = nil; len(clients[targetOf(p)]) > 0 {
			opened = append(opened, p)
		}
	}
	return opened
}

// Apply returns the stored ports of a revision with the clients that their targets have in l. It changes no argument, and reports
// whether the result differs from ports.
func (l Limits) Apply(ports []*modelv1.PublishedPort) (result []*modelv1.PublishedPort, differs bool) {
	clients := l.forTargets(ports)
	result = slices.Clone(ports)
	for i, p := range ports {
		if from, known := clients[targetOf(p)]; known && !slices.Equal(from, p.GetFrom()) {
			result[i], differs = proto.CloneOf(p), true
			result[i].From = slices.Clone(from)
		}
	}
	return result, differs
}

// All returns the ports of a service in both modes.
func All(spec *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) []*modelv1.PublishedPort {
	return slices.Concat(spec.GetPorts(), tpl.GetHostPorts())
}

// ForRollback returns the template of an earlier revision in the form that a service with spec and target can return to. Its host
// ports have the clients of now. It lacks those that spec publishes on every node, because a rollback keeps spec.
//
// The result is earlier itself if nothing must change. It is nil if the containers of earlier use the network of their host,
// where a limit cannot work.
func ForRollback(earlier *modelv1.TaskTemplate, spec *modelv1.ServiceSpec, target *modelv1.TaskTemplate) *modelv1.TaskTemplate {
	now := All(spec, target)
	if len(earlier.GetNetworks()) == 0 && slices.ContainsFunc(now, IsLimited) {
		return nil
	}
	if len(earlier.GetHostPorts()) == 0 {
		return earlier
	}
	onEveryNode := make(map[Port]bool, len(spec.GetPorts()))
	for _, p := range spec.GetPorts() {
		onEveryNode[Of(p)] = true
	}
	ports, differs := LimitsOf(now).Apply(earlier.GetHostPorts())
	ports = slices.DeleteFunc(ports, func(p *modelv1.PublishedPort) bool { return onEveryNode[Of(p)] })
	if !differs && len(ports) == len(earlier.GetHostPorts()) {
		return earlier
	}
	adapted := proto.CloneOf(earlier)
	adapted.HostPorts = ports
	return adapted
}

// mixedClientsFault returns why two ports with the same target cannot have their clients, or "".
func mixedClientsFault(ports []*modelv1.PublishedPort) string {
	first := make(map[Port]*modelv1.PublishedPort, len(ports))
	for _, p := range ports {
		other := first[targetOf(p)]
		if other == nil {
			first[targetOf(p)] = p
		} else if (IsLimited(p) || IsLimited(other)) && !slices.Equal(p.GetFrom(), other.GetFrom()) {
			return List([]*modelv1.PublishedPort{other, p}) + " lead to port " + targetOf(p).String() +
				" of the containers, so they need the same clients: give both the same from, or remove one"
		}
	}
	return ""
}
