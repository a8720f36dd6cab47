package install

import (
	"fmt"
	"strings"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/version"
)

// checkPublishedPorts returns an error if the upgrade of a worker from the previous release can close its published ports. A worker
// does not know the feature level of its swarm. problems are those of the host check "published-ports".
func checkPublishedPorts(problems []hostreport.Result) error {
	if len(problems) == 0 {
		return nil
	}
	var reasons, commands []string
	for _, p := range problems {
		if reasons = append(reasons, p.Reason); p.Command != "" {
			commands = append(commands, p.Command)
		}
	}
	hint := "admit the clients in the firewall first, or repeat the command with --force if the ports should be closed here"
	if len(commands) > 0 {
		hint = "repeat the command with --force if the ports should be closed here, or admit all clients first: " + strings.Join(commands, " && ")
	}
	return iostreams.WithHint(fmt.Errorf("install: with version %s, published ports obey the firewall of this host, and %s; this host is unchanged",
		version.Version, strings.Join(reasons, ", and ")), hint)
}
