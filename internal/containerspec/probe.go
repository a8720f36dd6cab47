package containerspec

import (
	"fmt"
	"strconv"
	"strings"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ParseHTTPProbe parses PORT or PORT/PATH.
func ParseHTTPProbe(text string) (*modelv1.HealthProbe, error) {
	port, path, _ := strings.Cut(text, "/")
	probe, err := ParseTCPProbe(port)
	if err != nil {
		return nil, fmt.Errorf("%q: want a port and a path, such as 8080/healthz", text)
	}
	probe.HttpPath = "/" + path
	return probe, nil
}

// ParseTCPProbe parses a port.
func ParseTCPProbe(text string) (*modelv1.HealthProbe, error) {
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil || port == 0 {
		return nil, fmt.Errorf("%q: want a port from 1 to 65535", text)
	}
	return &modelv1.HealthProbe{Port: uint32(port)}, nil
}
