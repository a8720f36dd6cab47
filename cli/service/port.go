package service

import (
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/spec"
	"github.com/skep-project/skep/internal/portspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type portConfig struct {
	Protocol      string
	TargetPort    uint32
	PublishedPort uint32
	PublishMode   string
	From          []string `json:",omitempty"`
}

// newPorts returns the ports of all nodes and those of the tasks' own nodes.
func newPorts(s *modelv1.ServiceSpec, t *modelv1.TaskTemplate) (out []portConfig) {
	for mode, ports := range spec.PortsByMode(s, t) {
		for _, p := range ports {
			out = append(out, portConfig{portspec.ProtocolName(p.GetProtocol()), p.GetTarget(), p.GetPublished(), mode, p.GetFrom()})
		}
	}
	return out
}

func prettyPorts(d *formatter.Details, s *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
	for mode, ports := range spec.PortsByMode(s, t) {
		for _, r := range formatter.PortRanges(ports) {
			d.Field("PublishedPort", r.Published())
			d.Field(" Protocol", r.Protocol())
			d.Field(" TargetPort", r.Target())
			d.Field(" PublishMode", mode)
			if len(r.From()) > 0 {
				d.Field(" From", strings.Join(r.From(), ", "))
			}
		}
	}
}
