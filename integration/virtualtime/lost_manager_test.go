package virtualtime

import (
	"fmt"
	"slices"
	"testing"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

func TestEveryManagerShowsALostOneAsUnreachable(t *testing.T) {
	for lost, name := range []string{"the leader", "a follower"} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(3, nil)
				ms[0].ready(3)
				others := slices.Delete(slices.Clone(ms), lost, lost+1)
				shown := func(want controlv1.ManagerStatus_Reachability, missing int) func() bool {
					return func() bool {
						return !slices.ContainsFunc(others, func(h *host) bool {
							info, err := h.local().Info(t.Context(), &localv1.InfoRequest{})
							return err != nil || len(info.GetUnreachableManagers()) != missing || h.nodesIfManager()[ms[lost].name].GetManager().GetReachability() != want
						})
					}
				}
				c.net.isolate(ms[lost].addr, true)
				time.Sleep(3 * time.Second) // an election, and one election timeout more
				c.throughout(5*time.Second, "unreachable on each manager", shown(controlv1.ManagerStatus_REACHABILITY_UNREACHABLE, 1))
				c.net.isolate(ms[lost].addr, false)
				c.until(3*time.Second, "reachable on each manager", shown(controlv1.ManagerStatus_REACHABILITY_REACHABLE, 0))
			})
		})
	}
}

// Agents choose their managers at random. So each manager is lost once, and at least one has sessions.
func TestNodesStayReadyWhenTheirManagerLosesPower(t *testing.T) {
	for lost := range 3 {
		t.Run(fmt.Sprintf("manager %d", lost+1), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(3, nil)
				c.workers(6, ms[0])
				ms[0].ready(9)
				time.Sleep(lease)
				ms[lost].cutPower()
				asked := ms[(lost+1)%3]
				c.throughout(lease, "every other node ready", func() bool {
					for name, v := range asked.nodesIfManager() {
						if s := v.GetNode().GetStatus(); name != ms[lost].name && s.GetState() != ready {
							t.Logf("%s is %v: %s", name, s.GetState(), s.GetMessage())
							return false
						}
					}
					return true
				})
			})
		})
	}
}
