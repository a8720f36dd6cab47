package virtualtime

import (
	"errors"
	"strings"
	"testing"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// reaches returns nil if a manager gets an answer from the agent of a node.
func (h *host) reaches(node *host) error {
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	_, err := h.control().CheckNodeNetwork(ctx, &controlv1.CheckNodeNetworkRequest{Ref: node.name})
	switch {
	case err == nil:
		return errors.New("the agent answers for a container network, which these hosts do not have")
	case strings.Contains(err.Error(), "this node has no container networks"):
		return nil
	}
	return err
}

func TestEveryManagerReachesTheAgentOfEveryNode(t *testing.T) {
	inQuickBubble(t, func(t *testing.T, c *cluster) {
		managers := c.managers(3, nil)
		worker := c.workers(1, managers[0])[0]
		for _, m := range managers {
			for _, node := range append(managers[:3:3], worker) {
				if err := m.reaches(node); err != nil {
					t.Errorf("%s asks %s: %v", m.name, node.name, err)
				}
			}
		}
		managers[0].kill() // the first leader
		for _, m := range managers[1:] {
			c.until(20*time.Second, "an answer of the worker under the next leader", func() bool { return m.reaches(worker) == nil })
		}
	})
}
