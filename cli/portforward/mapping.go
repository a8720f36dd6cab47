package portforward

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/cli/iostreams"
)

// maxMappings limits the ports of one command. More are refused.
const maxMappings = 64

const example = "for example: ctl port-forward db 15432:5432"

// A mapping leads from a port of this machine, or a free one for 0, to a port of the task.
type mapping struct{ local, port uint16 }

// parseMappings parses arguments of the form [LOCAL:]PORT.
func parseMappings(args []string) (all []mapping, err error) {
	if len(args) == 0 || len(args) > maxMappings {
		return nil, iostreams.WithHint(iostreams.UsageError("port-forward: want a service or task, and 1 to %d ports", maxMappings), example)
	}
	for _, text := range args {
		m, ok := parseMapping(text)
		if !ok {
			return nil, iostreams.WithHint(iostreams.UsageError("port-forward: %.100q: want PORT or LOCAL:PORT, TCP ports from 1 to 65535 without an address", text), example)
		}
		if m.local != 0 && slices.ContainsFunc(all, func(other mapping) bool { return other.local == m.local }) {
			return nil, iostreams.UsageError("port-forward: local port %d is given twice", m.local)
		}
		all = append(all, m)
	}
	return all, nil
}

func parseMapping(text string) (m mapping, ok bool) {
	from, to, both := strings.Cut(text, ":")
	if !both {
		to = from
	}
	local, localErr := strconv.ParseUint(cmp.Or(from, "0"), 10, 16)
	port, portErr := strconv.ParseUint(to, 10, 16)
	return mapping{uint16(local), uint16(port)}, localErr == nil && portErr == nil && port != 0
}

func (m mapping) listen(ctx context.Context) (net.Listener, error) {
	var config net.ListenConfig
	l, err := config.Listen(ctx, "tcp4", fmt.Sprintf("127.0.0.1:%d", m.local))
	if err != nil {
		return nil, iostreams.WithHint(fmt.Errorf("port-forward: %w", err), fmt.Sprintf("use another local port; 0:%d chooses a free one", m.port))
	}
	return l, nil
}
