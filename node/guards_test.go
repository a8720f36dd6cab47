package node

import (
	"log/slog"
	"testing"

	"github.com/skep-project/skep/agent/guard"
)

// TestCommandsUseTheGuardsOfTheMembership: each other manager of the guards would keep files of them open.
func TestCommandsUseTheGuardsOfTheMembership(t *testing.T) {
	t.Parallel()
	cfg := Config{RunDir: t.TempDir(), StateDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}
	guards, err := guard.New(guard.Config{RunDir: cfg.RunDir, Log: cfg.Log})
	if err != nil {
		t.Fatal(err)
	}
	n := &Node{cfg: cfg, member: &member{guards: guards}}
	if got, err := n.anyGuards(); err != nil || got != guards {
		t.Errorf("during a membership: %p, %v; want its guards %p", got, err, guards)
	}
	n.member = nil
	if got, err := n.anyGuards(); err != nil || got == nil || got == guards {
		t.Errorf("without a membership: %p, %v; want other guards than %p", got, err, guards)
	}
}
