package network

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/network/liveness"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// maxSurveyed limits the peers on which a node reports. The managers accept no more.
const maxSurveyed = 64

// reportPeers gives the result of the survey to Config.OnPeers if it has changed, at most once in each pause of the survey.
func (w *nodeWatch) reportPeers(now time.Time) {
	m := w.manager
	var report *dispatchv1.PeerReport
	if len(w.surveyed) > 0 {
		if now.Sub(w.reportedAt) < liveness.SurveyPause*9/10 {
			return
		}
		report, w.reportedAt = &dispatchv1.PeerReport{}, now
		// ResetAfter is a fifth of the lease. So the leader misses the heartbeats of a dead host before its peers call it silent.
		found := w.Result(3 * w.state.ResetAfter)
		report.Answering, report.Silent = found.Answering, found.Silent
		if found.PassingSize > 0 {
			report.PassingMtu = uint32(found.PassingSize + w.state.Overhead()) //nolint:gosec // the size of a packet
		}
		if port := w.state.Port; m.portInUse.Load() || len(report.GetAnswering()) == 0 && m.router.TunnelLacksPort(port) {
			report.Fault = fmt.Sprintf("another program uses UDP port %d", port)
		}
	}
	if m.cfg.OnPeers != nil && !proto.Equal(report, w.reported) {
		w.reported = report
		m.cfg.OnPeers(report)
	}
}
