package session

import (
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/protobuf/proto"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// send writes to the stream until ctx ends or the farewell is sent. It first sends the
// opening message with a heartbeat and every unacknowledged state. Then it sends
// heartbeats in the manager's period, and states and descriptions when they change.
// Changes during a send go into the next message.
//
// A period starts with the answer to the previous heartbeat, if that arrives within the
// period. A manager answers heartbeats in groups, so the nodes of a group stay together
// and the manager wakes once for many nodes.
func (ms *managerStream) send(ctx context.Context, s stream, open *dispatchv1.Open) error {
	w := writer{session: ms, stream: s}
	if err := w.write(&dispatchv1.SessionRequest{Open: open, Heartbeat: ms.heartbeats.next(time.Now()), Clock: time.Now().UnixNano()}); err != nil {
		return ignoreEOF(err)
	}
	period, _ := ms.heartbeats.timings()
	heartbeat := time.NewTicker(period)
	defer heartbeat.Stop()
	doubt := time.NewTimer(ms.untilConfirmDeadline())
	defer doubt.Stop()
	for {
		m := &dispatchv1.SessionRequest{}
		select {
		case <-ctx.Done():
			return nil
		case <-ms.periodReset:
			period, _ = ms.heartbeats.timings()
			heartbeat.Reset(period)
			doubt.Reset(ms.untilConfirmDeadline())
			continue
		case <-doubt.C:
			if at := ms.heartbeats.confirmDeadline(); !at.IsZero() && !time.Now().Before(at) {
				ms.client.sendEvent(ctx, event{stream: ms, kind: unconfirmed})
				doubt.Reset(period)
			} else {
				doubt.Reset(ms.untilConfirmDeadline())
			}
			continue
		case <-heartbeat.C:
			m.Heartbeat, m.Clock = ms.heartbeats.next(time.Now()), time.Now().UnixNano()
		case <-ms.heartbeatNow:
			m.Heartbeat, m.Clock = ms.heartbeats.next(time.Now()), time.Now().UnixNano()
		case <-ms.wake:
		case m.Farewell = <-ms.farewell:
			// With a heartbeat, so that the managers can answer with a lease for the time of a restart.
			m.Heartbeat, m.Clock = ms.heartbeats.next(time.Now()), time.Now().UnixNano()
			if err := w.write(m); err != nil {
				return ignoreEOF(err)
			}
			return s.CloseSend()
		}
		if err := w.write(m); err != nil {
			return ignoreEOF(err)
		}
	}
}

// untilConfirmDeadline returns the time until the oldest unconfirmed heartbeat has waited too long.
// If none waits, it returns the time until the next check.
func (ms *managerStream) untilConfirmDeadline() time.Duration {
	at := ms.heartbeats.confirmDeadline()
	if at.IsZero() {
		period, lease := ms.heartbeats.timings()
		return min(period, lease/confirmShare)
	}
	return max(time.Until(at), 0)
}

// writer adds to each message what has changed since the last one.
type writer struct {
	session            *managerStream
	stream             stream
	cursor             uint64 // position in the outbox
	sequence           uint64 // number of the last batch of reports
	descriptionVersion uint64 // number of the last description sent
	stopping           bool   // the manager knows that the host shuts down
	applied            uint64 // index of the applied assignments sent last
	// conditionsVersion is the number of the conditions sent last.
	conditionsVersion uint64
}

// write sends m with the unsent states, description and conditions, in as many messages
// as needed. A heartbeat carries the index of the applied assignments if it has changed.
func (w *writer) write(m *dispatchv1.SessionRequest) error {
	if d, n := w.session.client.newestDescription(); n != w.descriptionVersion {
		m.Description, w.descriptionVersion = d, n
	}
	if list, n := w.session.client.newestConditions(); n != w.conditionsVersion {
		if proto.Size(list) > 0 || w.conditionsVersion > 0 { // a new session starts without conditions
			m.Conditions = list
		}
		w.conditionsVersion = n
	}
	if m.GetHeartbeat() > 0 && w.session.hasApplied.Load() {
		if n := w.session.client.cfg.Worker.Applied(); n != w.applied {
			m.Applied, w.applied = n, n
		}
	}
	if !w.stopping && w.session.client.isStopping() {
		m.Stopping, w.stopping = true, true
	}
	for {
		reports, cursor, more := w.session.client.outbox.readAfter(w.cursor)
		w.cursor = cursor
		if len(reports) > 0 {
			w.sequence++
			w.session.recordBatch(sentBatch{sequence: w.sequence, number: cursor})
			m.Reports = &dispatchv1.Reports{Sequence: w.sequence, Reports: reports}
		}
		if !empty(m) {
			if err := w.stream.Send(m); err != nil {
				return err
			}
		}
		if !more {
			return nil
		}
		m = &dispatchv1.SessionRequest{}
	}
}

// ignoreEOF drops io.EOF, by which Send reports the end of the stream: the receiving
// side gets the reason.
func ignoreEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func empty(m *dispatchv1.SessionRequest) bool {
	return m.GetOpen() == nil && m.GetHeartbeat() == 0 && m.GetReports() == nil &&
		m.GetDescription() == nil && m.GetFarewell() == 0 && !m.GetStopping() && m.GetConditions() == nil
}

// maxBatches limits the batches that wait for an acknowledgement. Above it, the stream
// drops the older half: the acknowledgement of a later batch covers them.
const maxBatches = 1024

func (ms *managerStream) recordBatch(b sentBatch) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if len(ms.batches) == maxBatches {
		ms.batches = append([]sentBatch(nil), ms.batches[maxBatches/2:]...)
	}
	ms.batches = append(ms.batches, b)
}
