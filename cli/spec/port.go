package spec

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/portspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The modes of a published port: every node has it, or only the nodes of the tasks.
const (
	ingressMode = "ingress"
	hostMode    = "host"
)

// A port is one published port of a service.
type port struct {
	published, target uint32 // published 0: the managers choose one
	protocol          modelv1.PortProtocol
	mode              string
}

// A limitedPort is a port with the value of its field from.
type limitedPort struct {
	port
	from []string
}

// A portRange is one port or several consecutive ones. The zero value is no port.
type portRange struct{ first, last uint32 }

func (r portRange) count() uint32          { return r.last - r.first + 1 }
func (r portRange) contains(n uint32) bool { return r.first <= n && n <= r.last }

// portMapping is the value of a flag that publishes ports or removes them.
type portMapping struct {
	published, target portRange
	protocol          modelv1.PortProtocol
	hasProtocol       bool   // false: tcp is the default
	mode              string // "": not given
	from              []string
}

// changePorts applies --publish-rm and then --publish-add.
func (p *parser) changePorts(svc *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) {
	const add, rm = "publish-add", "publish-rm"
	if !p.any(add, rm) {
		return
	}
	old, ports := portspec.All(svc, tpl), portsOf(svc, tpl)
	type removal struct {
		text string
		portMapping
	}
	var unmatched, byTarget []removal
	for _, text := range p.f.StringSlice(rm) {
		m, err := parsePorts(text)
		if err == nil && len(m.from) > 0 {
			err = errors.New("the flag removes whole ports; to change the clients of a port, give all that remain to --" + add)
		}
		if err != nil {
			p.refuse(rm, text, err)
			continue
		}
		count := len(ports)
		if ports = slices.DeleteFunc(ports, m.matches); len(ports) == count {
			unmatched = append(unmatched, removal{text, m})
		} else if m.published == (portRange{}) {
			byTarget = append(byTarget, removal{text, m})
		}
	}
	added := p.newPorts(add, ports)
	replaced := make(map[port]bool, len(added))
	for _, one := range added {
		replaced[one.port] = true
	}
	ports = slices.DeleteFunc(ports, func(one limitedPort) bool { return replaced[one.port] })
	for _, m := range unmatched {
		if i := slices.IndexFunc(ports, m.mayMean); i >= 0 {
			p.refuse(rm, m.text, iostreams.WithHint(fmt.Errorf("no port has this target and protocol, so %s would stay open", ports[i]),
				fmt.Sprintf("to close that port, use --%s %s", rm, ports[i])))
		} else if p.host.Warn != nil {
			p.host.Warn(fmt.Sprintf("--%s %s: the service publishes no such port", rm, m.text))
		}
	}
	for _, m := range byTarget {
		if i := slices.IndexFunc(ports, m.mayMeanPublished); i >= 0 {
			p.refuse(rm, m.text, iostreams.WithHint(fmt.Errorf("this is the target of one port and the published number of another one, so %s would stay open", ports[i]),
				fmt.Sprintf("name both numbers of the port to close, for example --%s %s", rm, ports[i])))
		}
	}
	p.setPorts(add, svc, tpl, append(ports, added...))
	if kept := portspec.LimitsOf(old).Keep(portspec.All(svc, tpl)); len(kept) > 0 && p.host.Warn != nil {
		p.host.Warn("--" + add + ": " + portspec.KeptWarning(kept, "from=all"))
	}
}

// newPorts returns the ports in the flag with the given name. A port without a published
// number gets the one that the managers have chosen for the same target in old.
func (p *parser) newPorts(name string, old []limitedPort) (out []limitedPort) {
	for _, m := range parseEach(p, name, parsePorts) {
		m.mode = cmp.Or(m.mode, ingressMode)
		for _, one := range m.ports() {
			if m.published == (portRange{}) {
				if i := slices.IndexFunc(old, one.isChosenAs); i >= 0 {
					one = old[i].port
				}
			}
			out = append(out, limitedPort{one, m.from})
		}
	}
	return out
}

// isChosenAs reports whether the managers have chosen other for p, which has no published number.
func (p port) isChosenAs(other limitedPort) bool {
	p.published = other.published
	return p == other.port && clusterspec.FirstChosenPort <= p.published && p.published <= clusterspec.LastChosenPort
}

// setPorts stores ports in a fixed order, so that the order of the flags replaces no tasks. name
// is the flag to which a conflict is attributed.
func (p *parser) setPorts(name string, svc *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate, ports []limitedPort) {
	slices.SortFunc(ports, func(a, b limitedPort) int {
		return cmp.Or(cmp.Compare(a.protocol, b.protocol), cmp.Compare(a.published, b.published), cmp.Compare(a.target, b.target), cmp.Compare(a.mode, b.mode))
	})
	ports = p.mergeRepeated(name, ports)
	svc.Ports, tpl.HostPorts = nil, nil
	for i, one := range ports {
		if i > 0 && one.published != 0 && one.published == ports[i-1].published && one.protocol == ports[i-1].protocol {
			p.check(false, fmt.Sprintf("--%s: %s in mode %s and %s in mode %s need the same port of a node", name, ports[i-1], ports[i-1].mode, one, one.mode))
		}
		stored := &modelv1.PublishedPort{Published: one.published, Target: one.target, Protocol: one.protocol, From: one.from}
		if one.mode == hostMode {
			tpl.HostPorts = append(tpl.HostPorts, stored)
		} else {
			svc.Ports = append(svc.Ports, stored)
		}
	}
}

// mergeRepeated joins the clients of a port that several flags name. ports must be sorted.
func (p *parser) mergeRepeated(name string, ports []limitedPort) (out []limitedPort) {
	for _, one := range ports {
		if len(out) == 0 || out[len(out)-1].port != one.port {
			out = append(out, one)
			continue
		}
		first := &out[len(out)-1]
		from, err := portspec.NormalizeFrom(slices.Concat(first.from, one.from))
		if err == nil && (len(first.from) == 0) != (len(one.from) == 0) {
			err = errors.New("it is given with from and without")
		}
		p.check(err == nil, fmt.Sprintf("--%s: %s: %v", name, one.port, err))
		first.from = from
	}
	return out
}

// portsOf returns the ports that a service publishes.
func portsOf(svc *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) (out []limitedPort) {
	for mode, ports := range PortsByMode(svc, tpl) {
		for _, one := range ports {
			protocol := cmp.Or(one.GetProtocol(), modelv1.PortProtocol_PORT_PROTOCOL_TCP)
			out = append(out, limitedPort{port{published: one.GetPublished(), target: one.GetTarget(), protocol: protocol, mode: mode}, one.GetFrom()})
		}
	}
	return out
}

// PortsByMode returns the ports that a service publishes in the modes ingress and host.
func PortsByMode(svc *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) iter.Seq2[string, []*modelv1.PublishedPort] {
	return func(yield func(string, []*modelv1.PublishedPort) bool) {
		_ = yield(ingressMode, svc.GetPorts()) && yield(hostMode, tpl.GetHostPorts())
	}
}

// String formats a port as flags accept it: "8080:80/tcp".
func (p port) String() string {
	return fmt.Sprintf("%d:%d/%s", p.published, p.target, portspec.ProtocolName(p.protocol))
}

// ports returns the single ports of a mapping. Several published ports can lead to one target.
func (m portMapping) ports() []port {
	var out []port
	for i := range max(m.published.count(), m.target.count()) {
		one := port{target: m.target.first + min(i, m.target.count()-1), protocol: m.protocol, mode: m.mode}
		if m.published != (portRange{}) {
			one.published = m.published.first + i
		}
		out = append(out, one)
	}
	return out
}

// matches reports whether one has all properties that the mapping states.
func (m portMapping) matches(one limitedPort) bool {
	if m.protocol != one.protocol || m.mode != "" && m.mode != one.mode || !m.target.contains(one.target) {
		return false
	}
	if m.published == (portRange{}) {
		return true
	}
	paired := m.target.count() == 1 || one.published-m.published.first == one.target-m.target.first
	return m.published.contains(one.published) && paired
}

// mayMean reports whether a mapping that does not match a port can be meant for that port. Users often name a port by its
// published number, swap the numbers, or omit the protocol.
func (m portMapping) mayMean(one limitedPort) bool {
	switch {
	case m.hasProtocol && m.protocol != one.protocol, m.mode != "" && m.mode != one.mode:
		return false
	case m.published != portRange{}:
		isSwapped := m.published.contains(one.target) && m.target.contains(one.published)
		return m.published.contains(one.published) || isSwapped
	}
	return m.target.contains(one.published) || m.target.contains(one.target)
}

// mayMeanPublished reports whether a mapping with only a target can be meant as the published number of a port.
func (m portMapping) mayMeanPublished(one limitedPort) bool {
	return m.protocol == one.protocol && (m.mode == "" || m.mode == one.mode) && m.target.contains(one.published)
}

// parsePorts parses "8080:80/udp", "8000-8010:80-90" or "published=8080,target=80,mode=host,from=10.0.0.0/8".
func parsePorts(text string) (m portMapping, err error) {
	fields, err := portFields(strings.TrimSpace(text))
	if err != nil {
		return m, err
	}
	var badProtocol, badMode, badTarget, badPublished, badFrom error
	if list, given := fields["from"]; given { // an empty value is a fault, because it can come from a variable that is not set
		m.from, badFrom = portspec.NormalizeFrom(portspec.SplitFrom(list))
	}
	m.protocol, badProtocol = parseProtocol(fields["protocol"])
	m.hasProtocol = fields["protocol"] != ""
	switch m.mode = strings.ToLower(fields["mode"]); m.mode {
	case "", ingressMode, hostMode:
	default:
		badMode = fmt.Errorf("mode %s: want ingress or host", quote(fields["mode"]))
	}
	if fields["target"] == "" {
		badTarget = errors.New("the port of the container is missing, want 8080:80 or published=8080,target=80")
	} else {
		m.target, badTarget = parsePortRange(fields["target"])
	}
	if p := fields["published"]; p != "" && p != "0" {
		m.published, badPublished = parsePortRange(p)
		if badTarget == nil && badPublished == nil && m.target.count() > 1 && m.target.count() != m.published.count() {
			badPublished = fmt.Errorf("%s and %s have different numbers of ports", p, fields["target"])
		}
	}
	return m, joinFaults(badProtocol, badMode, badTarget, badPublished, badFrom)
}

func parseProtocol(text string) (modelv1.PortProtocol, error) {
	unknown := fmt.Errorf("protocol %s: want tcp or udp", quote(text))
	switch strings.ToLower(text) {
	case "", "tcp":
		return modelv1.PortProtocol_PORT_PROTOCOL_TCP, nil
	case "udp":
		return modelv1.PortProtocol_PORT_PROTOCOL_UDP, nil
	case "sctp":
		return 0, iostreams.WithHint(unknown, "with --network host, clients reach the SCTP ports of the containers at their nodes")
	}
	return 0, unknown
}

// portFields splits the short or the long form into its fields. The values of several fields from become one list with commas.
func portFields(text string) (map[string]string, error) {
	if !strings.Contains(text, "=") {
		return shortPortFields(text)
	}
	list, err := csvFields(text)
	if err != nil {
		return nil, errors.New("want published=8080,target=80")
	}
	fields := map[string]string{}
	for _, field := range list {
		key, value, _ := strings.Cut(field, "=")
		key = strings.ToLower(strings.TrimSpace(key))
		if _, err := portspec.ParseClients(key); err == nil {
			return nil, fmt.Errorf("want from=%s, because each address or range needs a field of its own", key)
		}
		if !slices.Contains([]string{"published", "target", "protocol", "mode", "from"}, key) {
			return nil, fmt.Errorf("unknown field %s, want published, target, protocol, mode or from", quote(key))
		}
		if earlier, repeated := fields[key]; repeated && key == "from" {
			value = earlier + "," + value
		}
		fields[key] = strings.TrimSpace(value)
	}
	return fields, nil
}

func shortPortFields(text string) (map[string]string, error) {
	fields := map[string]string{}
	for prefix, address := range map[string]string{"127.0.0.1:": "127.0.0.1", "[::1]:": "::1"} {
		if rest, has := strings.CutPrefix(text, prefix); has && strings.Count(rest, ":") == 1 {
			text, fields["from"] = rest, address
		}
	}
	ports, protocol, _ := strings.Cut(text, "/")
	published, target, both := strings.Cut(ports, ":")
	switch {
	case strings.Contains(text, ","):
		return nil, errors.New("want one port or one range; repeat the flag for others")
	case strings.Contains(target, ":") || both && strings.Contains(published, "."):
		return nil, errors.New("an address is not supported, except as in 127.0.0.1:8080:80 or [::1]:8080:80; to limit the clients, use published=8080,target=80,from=RANGE")
	case !both:
		published, target = "", ports
	}
	fields["published"], fields["target"], fields["protocol"] = strings.TrimSpace(published), strings.TrimSpace(target), strings.TrimSpace(protocol)
	return fields, nil
}

// parsePortRange parses "80" or "80-90".
func parsePortRange(text string) (portRange, error) {
	from, to, isRange := strings.Cut(text, "-")
	if !isRange {
		to = from
	}
	first, err := strconv.ParseUint(strings.TrimSpace(from), 10, 16)
	last, err2 := strconv.ParseUint(strings.TrimSpace(to), 10, 16)
	switch {
	case err != nil || err2 != nil || first == 0:
		return portRange{}, fmt.Errorf("port %s: want a number from 1 to 65535 or a range such as 8000-8010", quote(text))
	case first > last:
		return portRange{}, fmt.Errorf("range %s: the first port is above the last one", text)
	}
	return portRange{uint32(first), uint32(last)}, nil
}
