package virtualtime

import "testing"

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
