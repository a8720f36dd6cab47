package network

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-project/skep/agent/network/state"
)

// KeptPorts returns the value of NodeDescription.kept_ports that the last daemon has left, because its rules are still in force.
// Call it before Run.
func (m *Manager) KeptPorts() []string { return m.keptPorts }

func (c Config) keptPortsFile() string { return filepath.Join(c.RunDir, "net", "kept-ports") }

func readKeptPorts(c Config) []string {
	text, _ := os.ReadFile(c.keptPortsFile()) // most hosts have none
	return strings.Fields(string(text))
}

// reportKeptPorts passes the host ports of teams on which a process of the host listens to OnKeptPorts, if they have changed.
// It also saves them in the run directory, so that the daemon knows them after a restart.
func (m *Manager) reportKeptPorts(ctx context.Context, s *state.State) {
	ports, known := m.router.KeptPorts(s)
	if !known || slices.Equal(ports, m.keptPorts) {
		return
	}
	if m.keptPorts = ports; m.cfg.OnKeptPorts != nil {
		m.cfg.OnKeptPorts(ports)
	}
	if err := os.WriteFile(m.cfg.keptPortsFile(), []byte(strings.Join(ports, "\n")), 0o600); err != nil {
		m.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "teams may reach a process of this host for a moment at the next start of the daemon", slog.Any("err", err))
	}
}
