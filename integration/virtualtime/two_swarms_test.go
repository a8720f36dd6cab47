package virtualtime

import (
	"strings"
	"testing"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// TestRemovedManagersThatReturnTogetherReportTwoSwarms: they have the quorum of the raft group before the recovery.
func TestRemovedManagersThatReturnTogetherReportTwoSwarms(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		survivor, lost := ms[0], ms[1:]
		c.throughout(lease, "no error on a manager", func() bool { return lost[0].info().GetError() == "" })
		for _, m := range lost {
			m.kill()
		}
		ctx, stop := c.within(3 * lease)
		defer stop()
		if _, err := survivor.local().Init(ctx, &localv1.InitRequest{ForceNewCluster: true}); err != nil {
			t.Fatal(err)
		}
		for _, m := range lost {
			if _, err := survivor.control().RemoveNode(ctx, &controlv1.RemoveNodeRequest{RequestId: requestID(), Ref: m.id.String(), Force: true}); err != nil {
				t.Fatal(err)
			}
		}
		for _, m := range lost {
			m.start()
		}
		reported := func() bool {
			for _, m := range lost {
				if text := m.info().GetError(); !strings.Contains(text, "two swarms") || !strings.Contains(text, survivor.addr) {
					return false
				}
			}
			return survivor.info().GetError() == ""
		}
		c.until(2*lease, "the removed managers report two swarms", reported)
		c.throughout(2*lease, "the removed managers report two swarms", reported)
	})
}
