package containerspec

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxProbePath limits the path of a probe, in bytes. A longer one is refused.
const maxProbePath = 1024

// probePath matches a path with its query that can stand in a request line as it is.
var probePath = lazy.Regexp(`^/([\w.~!$&'()*+,;=:@/?\[\]-]|%[[:xdigit:]]{2})*$`)

// ParseHTTPProbe parses PORT or PORT/PATH.
func ParseHTTPProbe(text string) (*modelv1.HealthProbe, error) {
	port, path, _ := strings.Cut(text, "/")
	probe, err := ParseTCPProbe(port)
	if err != nil {
		return nil, fmt.Errorf("%.100q: want a port and a path, such as 8080/healthz", text)
	}
	probe.HttpPath = "/" + path
	if err := CheckProbe(probe); err != nil {
		return nil, err
	}
	return probe, nil
}

// ParseTCPProbe parses a port.
func ParseTCPProbe(text string) (*modelv1.HealthProbe, error) {
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil || port == 0 {
		return nil, fmt.Errorf("%.100q: want a port from 1 to 65535", text)
	}
	return &modelv1.HealthProbe{Port: uint32(port)}, nil
}

// CheckProbe returns an error if the port or the path of a probe is invalid.
func CheckProbe(p *modelv1.HealthProbe) error {
	switch path := p.GetHttpPath(); {
	case p.GetPort() == 0 || p.GetPort() > math.MaxUint16:
		return fmt.Errorf("port %d: want 1 to 65535", p.GetPort())
	case len(path) > maxProbePath:
		return fmt.Errorf("the path has %d bytes: at most %d", len(path), maxProbePath)
	case path != "" && !probePath().MatchString(path):
		return fmt.Errorf("path %.100q: want / and the characters of a URL; encode others, such as a space as %%20", path)
	}
	return nil
}

// HasProbe reports whether the health check of template is an HTTP or TCP probe.
func HasProbe(template *modelv1.TaskTemplate) bool {
	return template.GetContainer().GetHealth().GetProbe() != nil
}

// WatchedPorts returns the published TCP ports of a container that the ProbeAnswer of its task is about, in ascending order. With
// a probe that is at most the probed port, and otherwise all of them. mesh has the ports of the service's spec. There are none
// for a nil template.
func WatchedPorts(mesh []*modelv1.PublishedPort, template *modelv1.TaskTemplate) []uint32 {
	if template == nil {
		return nil
	}
	var ports []uint32
	probe := template.GetContainer().GetHealth().GetProbe()
	for _, p := range slices.Concat(mesh, template.GetHostPorts()) {
		if p.GetProtocol() != modelv1.PortProtocol_PORT_PROTOCOL_UDP && (probe == nil || p.GetTarget() == probe.GetPort()) {
			ports = append(ports, p.GetTarget())
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// maxNamedPorts limits the ports in a sentence. The sentence names none if there are more.
const maxNamedPorts = 5

// DescribeOnlyLoopback returns the sentence for a task that answers only on loopback. ports are its [WatchedPorts]. The task does
// not report which of them has the fault.
func DescribeOnlyLoopback(ports []uint32) string {
	const fault = "answers only on loopback, so clients cannot reach it"
	switch {
	case len(ports) == 1:
		return fmt.Sprintf("port %d is published, but %s", ports[0], fault)
	case len(ports) > maxNamedPorts:
		return "a published port " + fault
	}
	names := make([]string, len(ports))
	for i, port := range ports {
		names[i] = strconv.FormatUint(uint64(port), 10)
	}
	return fmt.Sprintf("one of the published ports %s %s", strings.Join(names, ", "), fault)
}

// AllowLoopbackFlags returns the flags of an update after which a port on loopback does not fail a service with this template.
// ports are its [WatchedPorts].
func AllowLoopbackFlags(template *modelv1.TaskTemplate, ports []uint32) string {
	switch {
	case HasProbe(template):
		return "--health-allow-loopback"
	case len(ports) == 1:
		return fmt.Sprintf("--health-tcp %d --health-allow-loopback", ports[0])
	}
	return "--health-tcp PORT --health-allow-loopback"
}

// DescribeCheck returns the command of a health check, or its probe as in "HTTP 8080/healthz" and "TCP 5432".
// It returns "" if h has neither.
func DescribeCheck(h *modelv1.HealthCheck) string {
	switch p := h.GetProbe(); {
	case p.GetHttpPath() != "":
		return fmt.Sprintf("HTTP %d%s", p.GetPort(), p.GetHttpPath())
	case p.GetPort() != 0:
		return fmt.Sprintf("TCP %d", p.GetPort())
	case len(h.GetTest()) > 1:
		return strings.Join(h.GetTest()[1:], " ")
	}
	return ""
}

// IsMeantToServe reports whether a service has a port or a health check, so that the end of its program is a failure.
func IsMeantToServe(spec *modelv1.ServiceSpec, t *modelv1.TaskTemplate) bool {
	return len(spec.GetPorts())+len(t.GetHostPorts()) > 0 || DescribeCheck(t.GetContainer().GetHealth()) != ""
}
