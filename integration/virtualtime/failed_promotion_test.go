package virtualtime

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// causes returns the causes that "ctl explain" shows for an object, one on each line.
func (h *host) causes(ref string) string {
	h.c.t.Helper()
	resp, err := h.control().Explain(h.c.t.Context(), &controlv1.ExplainRequest{Ref: ref})
	if err != nil {
		h.c.t.Fatal(err)
	}
	var out []string
	for _, f := range resp.GetFindings() {
		out = append(out, f.GetCause())
	}
	return strings.Join(out, "\n")
}

func TestAPromotionThatCannotSucceedShowsItsReasonUntilItEnds(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		w := c.workers(1, m)[0]
		fault := func() string { return m.nodes()[w.name].GetNode().GetDescription().GetPromotionFault() }
		promote := func() {
			if err := m.update(w, asManager, 0); err != nil {
				t.Fatal(err)
			}
			c.until(time.Minute, "the reason in the node's record", func() bool { return fault() != "" })
		}
		c.net.refuseConns(m.addr, w.addr, true)
		promote()
		for _, want := range []string{"it cannot become a manager", "cannot be reached at " + w.port(), "--advertise-addr"} {
			if got := m.causes(w.name); !strings.Contains(got, want) {
				t.Errorf("explain says %q, want %q", got, want)
			}
		}
		if err := m.update(w, asWorker, 0); err != nil {
			t.Fatal(err)
		}
		c.until(time.Minute, "no fault after the demotion", func() bool { return fault() == "" && w.info().GetError() == "" })
		promote()
		c.net.refuseConns(m.addr, w.addr, false)
		c.until(time.Minute, "a manager without a fault", func() bool { return fault() == "" && m.nodes()[w.name].GetManager().GetVoter() })
	})
}

func TestAPromotionThatFailsAfterTheManagersHaveAgreedShowsItsReason(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		w := c.workers(1, m)[0]
		fault := func() string { return m.nodes()[w.name].GetNode().GetDescription().GetPromotionFault() }
		listens := 0 // the first one is for the request to join
		c.net.change(func() { c.net.stacks[w.addr].isTaken = func() bool { listens++; return listens > 1 } })
		if err := m.update(w, asManager, 0); err != nil {
			t.Fatal(err)
		}
		c.until(time.Minute, "the reason in the node's record", func() bool { return strings.Contains(fault(), "free the port") })
		c.net.change(func() { c.net.stacks[w.addr].isTaken = nil })
		c.until(time.Minute, "a manager without a fault", func() bool { return fault() == "" && m.nodes()[w.name].GetManager().GetVoter() })
	})
}

func TestAJoinAsAManagerThatCannotSucceedEndsWithItsReason(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m, h := c.managers(1, nil)[0], c.host("late")
		c.net.refuseConns(m.addr, h.addr, true)
		ctx, stop := c.within(30 * time.Second)
		defer stop()
		token, err := m.control().GetJoinToken(ctx, &controlv1.GetJoinTokenRequest{Role: asManager})
		if err != nil {
			t.Fatal(err)
		}
		_, err = h.local().Join(ctx, &localv1.JoinRequest{Token: token.GetToken(), Remotes: []string{m.addr}, AdvertiseAddr: h.addr, ListenAddr: h.addr})
		if err == nil || !strings.Contains(err.Error(), "cannot be reached at "+h.port()) || !strings.Contains(rpc.HintOf(err), "--advertise-addr") {
			t.Errorf("got %v with the hint %q, want the address and the flag", err, rpc.HintOf(err))
		}
	})
}
