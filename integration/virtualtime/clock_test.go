package virtualtime

import (
	"fmt"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec/exectest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// At that time the clocks of all managers are correct, and weeks ahead of log time.
func TestFirstWriteAfterWeeksOffHasCorrectTime(t *testing.T) {
	for _, managers := range []int{1, 2, 3} {
		t.Run(fmt.Sprint(managers, " managers"), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(managers, nil)
				ms[0].ready(managers)
				for _, h := range ms {
					h.kill()
				}
				time.Sleep(21 * 24 * time.Hour)
				on := time.Now()
				for _, h := range ms {
					h.start()
				}
				c.until(15*time.Second, "a service created", func() bool {
					_, err := ms[0].create(5*time.Second, replicated("web", 1))
					return err == nil
				})
				ctx, stop := c.within(5 * time.Second)
				defer stop()
				resp, err := ms[0].control().GetService(ctx, &controlv1.GetServiceRequest{Ref: "web"})
				if err != nil {
					t.Fatal(err)
				}
				if at := time.Unix(0, resp.GetService().GetService().GetMeta().GetCreatedAt()); at.Before(on) || at.After(time.Now()) {
					t.Errorf("the service was created at %v, want a time from %v to %v", at, on, time.Now())
				}
				for name, n := range ms[0].nodes() {
					if at := n.GetNode().GetMeta().GetUpdatedAt(); at > time.Now().UnixNano() {
						t.Errorf("node %s has the update time %v, which is in the future", name, time.Unix(0, at))
					}
				}
			})
		})
	}
}

// Only the leader can renew a certificate then, because a manager with an expired one forwards no call.
func TestAfterWeeksOffAManagerRenewsAtALeaderThatItsAgentDoesNotKnow(t *testing.T) {
	inBubble(t, func(_ *testing.T, c *cluster) {
		ms := c.managers(2, nil)
		time.Sleep(time.Second)
		ms[1].containers.Hang(exectest.Journal) // m2 does not store the list with m3
		m3 := c.host("m3")
		m3.join(ms[0], asManager)
		ms[1].write("known", 5*time.Second)
		ms[1].kill()
		ms[0].write("missed", 5*time.Second) // so m2 cannot win an election
		ms[0].kill()
		m3.kill()
		time.Sleep(21 * 24 * time.Hour)
		ms[1].containers.Hang(0)
		ms[1].start()
		m3.start()
		ms[1].write("after", 15*time.Second)
	})
}
