package portspec

import (
	"slices"

	"google.golang.org/protobuf/proto"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A pairing finds the same port in another version of a service. The mode of a port does not matter.
type pairing struct {
	// same has the ports of the other version by their published number.
	same map[Port]*modelv1.PublishedPort
	// moved has the limited ones that this version lacks or leads to another target, by the port of the container.
	moved map[Port]*modelv1.PublishedPort
}

func targetOf(p *modelv1.PublishedPort) Port { return Port{Number: p.GetTarget(), UDP: Of(p).UDP} }

// pair returns the pairing for ports. If other has a published number twice, the first port counts.
func pair(ports, other []*modelv1.PublishedPort) pairing {
	ownTargets := make(map[Port]uint32, len(ports))
	for _, p := range ports {
		ownTargets[Of(p)] = p.GetTarget()
	}
	found := pairing{same: map[Port]*modelv1.PublishedPort{}, moved: map[Port]*modelv1.PublishedPort{}}
	for _, o := range slices.Backward(other) {
		if o.GetPublished() != 0 {
			found.same[Of(o)] = o
		}
		if IsLimited(o) && ownTargets[Of(o)] != o.GetTarget() {
			found.moved[targetOf(o)] = o
		}
	}
	return found
}

// isUnchanged reports whether the other version has the port with the same published number and target.
func (p pairing) isUnchanged(port *modelv1.PublishedPort) bool {
	o := p.same[Of(port)]
	return o != nil && o.GetTarget() == port.GetTarget()
}

// counterpart returns the port of the other version from which port takes its limit, or nil. A limit protects the program behind
// the port, so the target counts before the published number.
func (p pairing) counterpart(port *modelv1.PublishedPort) *modelv1.PublishedPort {
	if o := p.moved[targetOf(port)]; o != nil && !p.isUnchanged(port) {
		return o
	}
	return p.same[Of(port)]
}

// KeepLimits gives each port without "from" the limit that it has in old, and returns these ports. A port also keeps its limit when
// it gets another mode or another published number. So a client that does not know "from" cannot open a port.
//
// KeepLimits removes [AllClients] from a port that is open already, so that the port equals the stored one.
func KeepLimits(old, ports []*modelv1.PublishedPort) (kept []*modelv1.PublishedPort) {
	found := pair(ports, old)
	for _, p := range ports {
		if !found.isUnchanged(p) && len(p.GetFrom()) > 0 { // this is the moved port, and it states its clients
			delete(found.moved, targetOf(p))
		}
	}
	for _, p := range ports {
		switch o := found.counterpart(p); {
		case len(p.GetFrom()) == 0 && IsLimited(o):
			p.From, kept = slices.Clone(o.GetFrom()), append(kept, p)
		case removesLimit(p) && found.isUnchanged(p) && !IsLimited(o):
			p.From = nil
		}
	}
	return kept
}

// KeptWarning is the warning for a result of KeepLimits that is not empty. open is how the user writes [AllClients].
func KeptWarning(kept []*modelv1.PublishedPort, open string) string {
	return DescribeLimits(kept) + ", because a limit stays until you remove it with " + open
}

// RemoveLimits gives the ports with [AllClients] their stored form. It returns those that have a limit in old.
func RemoveLimits(old, ports []*modelv1.PublishedPort) (opened []*modelv1.PublishedPort) {
	found := pair(ports, old)
	for _, p := range ports {
		if !removesLimit(p) {
			continue
		}
		if p.From = nil; IsLimited(found.counterpart(p)) {
			opened = append(opened, p)
		}
	}
	return opened
}

// WithLimitsOf returns the stored ports of an earlier revision with the clients that they have in now. It changes no argument,
// and reports whether the result differs from ports.
func WithLimitsOf(now, ports []*modelv1.PublishedPort) (result []*modelv1.PublishedPort, differs bool) {
	if len(ports) == 0 || !slices.ContainsFunc(now, IsLimited) && !slices.ContainsFunc(ports, IsLimited) {
		return ports, false
	}
	found := pair(ports, now)
	result = slices.Clone(ports)
	for i, p := range ports {
		if o := found.counterpart(p); o != nil && !slices.Equal(o.GetFrom(), p.GetFrom()) {
			result[i], differs = proto.CloneOf(p), true
			result[i].From = slices.Clone(o.GetFrom())
		}
	}
	return result, differs
}

// All returns the ports of a service in both modes.
func All(spec *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) []*modelv1.PublishedPort {
	return slices.Concat(spec.GetPorts(), tpl.GetHostPorts())
}

// Bypasses returns the ports for all clients that lead to the same port of the container as a limited one.
func Bypasses(ports []*modelv1.PublishedPort) []*modelv1.PublishedPort {
	open, limited := SplitLimited(ports)
	protected := make(map[Port]bool, len(limited))
	for _, p := range limited {
		protected[targetOf(p)] = true
	}
	return slices.DeleteFunc(slices.Clone(open), func(p *modelv1.PublishedPort) bool { return !protected[targetOf(p)] })
}
