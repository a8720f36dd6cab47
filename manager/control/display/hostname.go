package display

import (
	"fmt"
	"iter"

	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxForeseenSlots limits the slots whose host names are checked before they have a task. Further ones are checked once they have one.
const maxForeseenSlots = 1000

// CertifiedHostnames yields the result of [serviceca.Namer.Hostname] for each slot of a service, with the target template. It
// yields nothing unless that template has an identity and a host name. svc may be nil.
func CertifiedHostnames(snap *store.Snapshot, svc *modelv1.Service) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		x, _ := id.FromBytes(svc.GetId()) // zero for nil
		t := snap.Revision(x, svc.GetTarget()).GetTemplate()
		if t.GetIdentity() == nil || t.GetContainer().GetHostname() == "" {
			return
		}
		first, last := uint64(1), min(max(svc.GetSpec().GetReplicated().GetReplicas(), 1), maxForeseenSlots)
		if servicemode.HasNodeSlots(svc.GetSpec()) {
			first, last = 0, 0
		}
		namer := serviceca.NewNamer(snap, svc, t)
		for slot := first; slot <= last; slot++ {
			if !yield(namer.Hostname(serviceca.Task{Slot: slot})) {
				return
			}
		}
		for task := range snap.TasksByService(x) {
			if task.Desired <= taskstate.Complete && !yield(namer.Hostname(serviceca.Task{ID: task.ID, Node: task.Node, Slot: task.Slot})) {
				return
			}
		}
	}
}

// MissingHostname returns why the certificate of a task of a service lacks the task's host name, or "" if none does.
func MissingHostname(snap *store.Snapshot, svc *modelv1.Service) string {
	for _, err := range CertifiedHostnames(snap, svc) {
		if err != nil {
			return fmt.Sprintf("clients cannot verify a task by its host name, because the certificate lacks that name: %v", err)
		}
	}
	return ""
}
