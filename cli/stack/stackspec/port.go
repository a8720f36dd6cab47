package stackspec

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-project/skep/internal/portspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// setPorts sets the published ports in a fixed order. Those of the tasks' own nodes belong to the
// template.
func (t *translator) setPorts(at Path, out Service, ports []types.ServicePortConfig) {
	// The managers refuse a repeated port too, but only when the networks of the stack exist.
	published := make(map[string]int) // the index of the first item with the port
	translated := make([]*modelv1.PublishedPort, len(ports))
	for i, p := range ports {
		at := at.With("ports", strconv.Itoa(i))
		t.checkKeys(at, p, "target published protocol mode name app_protocol host_ip", nil)
		protocol := strings.ToLower(cmp.Or(p.Protocol, "tcp"))
		port := &modelv1.PublishedPort{Target: p.Target, Published: t.publishedPort(at, p.Published), From: t.clients(at, p)}
		port.Protocol = choose(t, at, protocol, map[string]modelv1.PortProtocol{
			"tcp": modelv1.PortProtocol_PORT_PROTOCOL_TCP, "udp": modelv1.PortProtocol_PORT_PROTOCOL_UDP,
		})
		translated[i] = port
		key := p.Published + "/" + protocol
		switch first, repeated := published[key]; {
		case p.Published == "" || !repeated:
			published[key] = i
		case differOnlyInLoopback(ports[first], p):
			translated[first].From = slices.Compact(slices.Sorted(slices.Values(slices.Concat(translated[first].GetFrom(), port.GetFrom()))))
			continue
		default:
			t.fault(at, "port %s is already published by this service", key)
		}
		switch p.Mode {
		case "", "ingress":
			out.Spec.Ports = append(out.Spec.Ports, port)
		case "host":
			out.Template.HostPorts = append(out.Template.HostPorts, port)
		default:
			t.fault(at, "mode %q: want ingress or host", p.Mode)
		}
	}
	for _, all := range [][]*modelv1.PublishedPort{out.Spec.GetPorts(), out.Template.GetHostPorts()} {
		slices.SortStableFunc(all, func(a, b *modelv1.PublishedPort) int {
			return cmp.Or(cmp.Compare(a.GetProtocol(), b.GetProtocol()), cmp.Compare(a.GetPublished(), b.GetPublished()), cmp.Compare(a.GetTarget(), b.GetTarget()))
		})
	}
}

// differOnlyInLoopback reports whether two items with the same published port are one port for 127.0.0.1 and ::1.
func differOnlyInLoopback(a, b types.ServicePortConfig) bool {
	samePort := a.Target == b.Target && cmp.Or(a.Mode, "ingress") == cmp.Or(b.Mode, "ingress")
	return samePort && portspec.IsLoopbackBinding(a.HostIP) && portspec.IsLoopbackBinding(b.HostIP)
}

// publishedPort parses the number of a published port. Without one, the managers choose it.
func (t *translator) publishedPort(at Path, text string) uint32 {
	if text == "" {
		return 0
	}
	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		t.fault(at, "published port %q: want one port", text)
	}
	return uint32(n)
}

// clients returns the value of "from" for a port, from its address or its key x-skep.
func (t *translator) clients(at Path, p types.ServicePortConfig) []string {
	own, hasOwn := p.Extensions[ownKey]
	switch ip := p.HostIP; {
	case portspec.IsLoopbackBinding(ip) && hasOwn:
		t.fault(at, "the address %s and x-skep both limit the port: remove the address, and add it to from", ip)
	case portspec.IsLoopbackBinding(ip):
		return []string{ip}
	case ip != "" && ip != "0.0.0.0" && ip != "::":
		t.unsupported(at, "the address %s: nodes publish a port on all their addresses, or on 127.0.0.1 or ::1; to limit its clients, use x-skep: {from: [RANGE]}", ip)
	}
	if !hasOwn {
		return nil
	}
	return t.from(at.With(ownKey), own)
}

// from translates the key x-skep of a port. Its faults cannot be ignored, because the port would be open to all clients.
func (t *translator) from(at Path, value any) []string {
	own, _ := value.(map[string]any)
	items, isList := own["from"].([]any)
	if !isList && own["from"] != nil {
		items = []any{own["from"]}
	}
	if len(items) == 0 || !slices.Equal(slices.Collect(maps.Keys(own)), []string{"from"}) {
		t.fault(at, "want only the key from, with the clients that may connect, such as x-skep: {from: [192.168.7.0/24]}")
		return nil
	}
	var texts []string
	for _, item := range items {
		texts = append(texts, portspec.SplitFrom(fmt.Sprint(item))...) // a variable cannot be a list
	}
	from, err := portspec.NormalizeFrom(texts)
	if err != nil {
		t.fault(at, "%v", err)
	}
	return from
}
