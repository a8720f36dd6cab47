package formatter

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A PortRange is one published port, or consecutive ones that lead to consecutive ports or to the
// same port of the containers.
type PortRange struct{ first, last *modelv1.PublishedPort }

// PortRanges sorts ports and joins them to as few ranges as possible.
func PortRanges(ports []*modelv1.PublishedPort) (out []PortRange) {
	ports = slices.Clone(ports)
	slices.SortFunc(ports, func(a, b *modelv1.PublishedPort) int {
		return cmp.Or(cmp.Compare(portspec.ProtocolName(a.GetProtocol()), portspec.ProtocolName(b.GetProtocol())), cmp.Compare(a.GetPublished(), b.GetPublished()), cmp.Compare(a.GetTarget(), b.GetTarget()))
	})
	for _, p := range ports {
		if n := len(out); n > 0 && out[n-1].precedes(p) {
			out[n-1].last = p
		} else {
			out = append(out, PortRange{p, p})
		}
	}
	return out
}

// precedes reports whether p continues the range.
func (r PortRange) precedes(p *modelv1.PublishedPort) bool {
	if portspec.ProtocolName(p.GetProtocol()) != r.Protocol() || p.GetPublished() != r.last.GetPublished()+1 {
		return false
	}
	if !slices.Equal(p.GetFrom(), r.last.GetFrom()) {
		return false
	}
	if r.first != r.last && r.first.GetTarget() == r.last.GetTarget() {
		return p.GetTarget() == r.last.GetTarget()
	}
	return p.GetTarget() == r.last.GetTarget()+1 || r.first == r.last && p.GetTarget() == r.last.GetTarget()
}

// Published and Target format the ports as "80" or "80-90".
func (r PortRange) Published() string { return span(r.first.GetPublished(), r.last.GetPublished()) }

// Target formats the ports of the containers.
func (r PortRange) Target() string { return span(r.first.GetTarget(), r.last.GetTarget()) }

// Protocol returns tcp or udp.
func (r PortRange) Protocol() string { return portspec.ProtocolName(r.first.GetProtocol()) }

// From returns the clients that may connect, or nil if all may.
func (r PortRange) From() []string { return r.first.GetFrom() }

// fromSuffix formats the clients of a port. It has no commas, because they separate the ports.
func fromSuffix(from []string) string {
	if len(from) == 0 {
		return ""
	}
	return " from " + strings.Join(from, " ")
}

func span(first, last uint32) string {
	if first == last {
		return fmt.Sprint(first)
	}
	return fmt.Sprintf("%d-%d", first, last)
}

// Ports formats the published ports of a service as Docker does: "*:8000-8010->80-90/tcp, *:53->53/udp". The clients of a limited
// port follow it: "*:5432->5432/tcp from 192.168.7.0/24".
func Ports(ports []*modelv1.PublishedPort) string { return strings.Join(portTexts(ports), ", ") }

func portTexts(ports []*modelv1.PublishedPort) (out []string) {
	for _, r := range PortRanges(ports) {
		out = append(out, fmt.Sprintf("*:%s->%s/%s", r.Published(), r.Target(), r.Protocol())+fromSuffix(r.From()))
	}
	return out
}

// servicePorts formats the ports of every node, and then the limited ports in mode host. As in Docker, it omits the other ports in that mode.
func servicePorts(v *controlv1.ServiceView) string {
	texts := portTexts(v.GetService().GetSpec().GetPorts())
	_, limited := portspec.SplitLimited(v.GetTemplate().GetHostPorts())
	for _, text := range portTexts(limited) {
		texts = append(texts, text+" (mode=host)")
	}
	return strings.Join(texts, ", ")
}

// HostPorts contains the ports that tasks publish on their own nodes, by revision. The zero value
// contains none.
type HostPorts map[revision][]*modelv1.PublishedPort

type revision struct {
	service string // id
	number  uint64
}

// HostPortsOf returns the host ports of the target revisions and the previous revisions of
// services.
func HostPortsOf(services []*controlv1.ServiceView) HostPorts {
	out := HostPorts{}
	for _, v := range services {
		id := string(v.GetService().GetId())
		out[revision{id, v.GetService().GetPrevious()}] = v.GetPreviousTemplate().GetHostPorts()
		out[revision{id, v.GetService().GetTarget()}] = v.GetTemplate().GetHostPorts()
	}
	return out
}

// of formats the ports of a task as Docker does: "*:8080->80/tcp,*:53->53/udp". Only an available task
// has ports.
func (h HostPorts) of(t *modelv1.Task) string {
	if !taskstate.IsAvailable(t.GetStatus()) {
		return ""
	}
	var out []string
	for _, p := range h[revision{string(t.GetService()), t.GetRevision()}] {
		out = append(out, fmt.Sprintf("*:%d->%d/%s", p.GetPublished(), p.GetTarget(), portspec.ProtocolName(p.GetProtocol()))+fromSuffix(p.GetFrom()))
	}
	return strings.Join(out, ",")
}
