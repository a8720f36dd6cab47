package node

import (
	"path/filepath"

	"github.com/skep-project/skep/agent/guard"
)

// anyGuards returns the guards of the current membership. Without one, it returns new ones, which only end those of
// removed containers.
func (n *Node) anyGuards() (*guard.Manager, error) {
	if _, mem, _ := n.get(); mem != nil && mem.guards != nil {
		return mem.guards, nil
	}
	return n.newGuards()
}

// newGuards returns the guards of the containers of exclusive services. A new membership gets new ones, because the
// indexes of another cluster say nothing about its tasks.
func (n *Node) newGuards() (*guard.Manager, error) {
	return guard.New(guard.Config{
		RunDir: n.cfg.RunDir, OutputFile: filepath.Join(n.cfg.StateDir, "guard.log"), CgroupPath: n.privateCgroup(), Log: n.cfg.Log,
	})
}
