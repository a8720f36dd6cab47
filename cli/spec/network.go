package spec

import (
	"errors"
	"fmt"
	"strings"

	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Networks returns the networks in the flag with the given name: "network" of "service create",
// "network-add" of "service update".
func Networks(f Flags, name string) ([]*controlv1.NetworkRef, error) {
	p := &parser{f: f}
	networks := parseEach(p, name, ParseNetwork)
	return networks, p.err()
}

// ParseNetwork parses "front" or "name=front,alias=web,alias=www".
func ParseNetwork(text string) (*controlv1.NetworkRef, error) {
	if !strings.Contains(text, "=") {
		text = strings.TrimSpace(text)
		if text == "" || strings.ContainsAny(text, ", ") {
			return nil, errors.New("want NAME or name=NAME,alias=NAME")
		}
		return &controlv1.NetworkRef{Ref: text}, nil
	}
	fields, err := csvFields(text)
	if err != nil {
		return nil, errors.New("want name=NAME,alias=NAME")
	}
	n, faults := &controlv1.NetworkRef{}, []error{}
	for _, field := range fields {
		key, value, _ := strings.Cut(field, "=")
		value = strings.TrimSpace(value)
		switch key = strings.ToLower(strings.TrimSpace(key)); key {
		case "name":
			n.Ref = value
		case "alias":
			n.Aliases = append(n.Aliases, value)
		case "driver-opt":
			faults = append(faults, iostreams.WithHint(errors.New("driver-opt is not supported"), "change the network settings of the containers with --sysctl"))
		case "ip", "ip6", "mac-address", "link-local-ip", "gw-priority":
			faults = append(faults, iostreams.WithHint(fmt.Errorf("%s is not supported", key), "containers find the service by its name, and by others with alias=NAME"))
		default:
			faults = append(faults, fmt.Errorf("unknown field %s", quote(key)))
		}
	}
	if n.GetRef() == "" {
		faults = append(faults, errors.New("the name of the network is missing"))
	}
	if err := joinFaults(faults...); err != nil {
		return nil, err
	}
	return n, nil
}

func (p *parser) endpointMode(svc *modelv1.ServiceSpec) {
	setEnum(p, &svc.EndpointMode, "endpoint-mode", map[string]modelv1.EndpointMode{
		"vip":   modelv1.EndpointMode_ENDPOINT_MODE_UNSPECIFIED, // the default, which all managers know
		"dnsrr": modelv1.EndpointMode_ENDPOINT_MODE_DNSRR,
	}, "vip or dnsrr")
}
