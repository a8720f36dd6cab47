package virtualtime

import (
	"slices"
	"testing"
)

func TestARefusedReleaseOnLoopbackThatHasStoppedTheOnlyTaskIsExplainedAndAlerts(t *testing.T) {
	withOutages(t, 1, func(h *outageHistory) {
		h.episode(noFault, func(h *outageHistory) func() { return h.releaseOnLoopback(apiService, stopFirst, pauses, false) })
	})
}

func TestACloneDoesNotHideAnUnreachableNode(t *testing.T) {
	withOutages(t, 1, func(h *outageHistory) {
		h.episode(
			func(h *outageHistory) func() { return h.cloneHost(h.ms[1]) },
			func(h *outageHistory) func() { return h.blockNode(h.ws[2], "to") },
		)
	})
}

func TestANodeWhosePathLosesLargePacketsIsUnreachable(t *testing.T) {
	withOutages(t, 1, func(h *outageHistory) {
		h.episode(noFault, func(h *outageHistory) func() {
			n := h.ws[1]
			h.disturb("the path to %s loses large packets", n.name)
			cause := h.cutOff(n, "loses large packets: an MTU of 1330 passes")
			// The node answers small packets, so the tasks that stay there still get connections.
			cause.lasts = func(r route) bool {
				return r.entry == n || !r.service.movable && slices.Contains(h.hostsOf(r.service), n)
			}
			h.setCause(cause)
			h.c.dataPath.change(func(f *dataPathFaults) { f.narrow = n })
			return func() { h.c.dataPath.change(func(f *dataPathFaults) { f.narrow = nil }) }
		})
	})
}
