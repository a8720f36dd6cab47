package portspec

import (
	"fmt"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Publishers has the first service that publishes each port.
type Publishers map[Port]publisher

type publisher struct {
	service string
	onHost  bool
}

// Add adds the ports of a service, and returns a fault for each one that another service has. In mode host, services can have the
// same port on different nodes.
func (p Publishers) Add(spec *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) (faults []string) {
	for i, published := range All(spec, tpl) {
		port, by := Of(published), publisher{spec.GetName(), i >= len(spec.GetPorts())}
		switch other, isTaken := p[port]; {
		case !isTaken:
			p[port] = by
		case port.Number != 0 && other.service != by.service && (!other.onHost || !by.onHost):
			faults = append(faults, fmt.Sprintf("port %d/%s is already published by service %s", port.Number, ProtocolName(published.GetProtocol()), other.service))
		}
	}
	return faults
}
