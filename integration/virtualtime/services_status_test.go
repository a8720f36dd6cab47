package virtualtime

import (
	"fmt"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/manager/control/status"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const ruleStatus = "the status of a service matches the programs that run"

// statusDelay is the time in which the managers elect a leader and notice a silent host.
const statusDelay = 15 * time.Second

// checkStatus compares the status of each service with the real containers. A difference may last for statusDelay.
func (h *serviceHistory) checkStatus() {
	lasting := h.statusFaults()
	for began := time.Now(); len(lasting) > 0 && time.Since(began) < statusDelay; {
		time.Sleep(250 * time.Millisecond)
		now := h.statusFaults()
		for fault := range lasting {
			if now[fault] == nil {
				delete(lasting, fault)
			}
		}
	}
	for fault, svc := range lasting {
		h.judge.faultf(ruleStatus, svc, "%s", fault)
	}
}

// statusFaults returns the differences at this moment, each with its service.
func (h *serviceHistory) statusFaults() map[string]*modelv1.Service {
	synctest.Wait()
	s, faults, programs := h.judge.state(), map[string]*modelv1.Service{}, map[id.ID]*host{}
	for _, w := range h.ws {
		for _, task := range w.containers.Running() {
			programs[task] = w
		}
	}
	statuses := status.NewReader(s)
	for svc := range s.Services() {
		got, updated := statuses.WithSlots(svc), uint64(0)
		for _, slot := range got.GetSlots() {
			t := s.Task(id.Of(slot.GetTask()))
			if t == nil {
				continue
			}
			w := programs[t.ID]
			isUnchecked := templateOf(s, t).GetContainer().GetHealth() == nil
			switch {
			case slot.GetRunning() && w == nil:
				faults[fmt.Sprintf("task %s counts as running without a program", t.ID)] = svc
			case !slot.GetRunning() && w != nil && w != h.lost && t.HoldsReplica() && isUnchecked:
				faults[fmt.Sprintf("the program of task %s does not count as running", t.ID)] = svc
			case slot.GetRunning() && t.Revision == svc.GetTarget():
				updated++
			}
		}
		if got.GetState() == servicestatus.Converged && updated < got.GetDesired() {
			faults[fmt.Sprintf("%s has converged, but %d of %d programs have the target revision", svc.GetSpec().GetName(), updated, got.GetDesired())] = svc
		}
	}
	return faults
}
