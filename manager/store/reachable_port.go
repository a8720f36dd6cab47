package store

import (
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An update must not take the probed port of a service away from its clients. A new revision records whether the port was
// reachable, because the tasks that show this can be deleted before the update ends. The agents enforce the rule, so a
// task that breaks it never runs, and fails like any other unhealthy task.

// PortIsReachable reports whether the port that template probes is known to answer at the addresses of the containers of
// svc. svc is the service before its update to template.
func (s *Snapshot) PortIsReachable(svc *modelv1.Service, template *modelv1.TaskTemplate) bool {
	service, port := id.Of(svc.GetId()), probeOf(template).GetPort()
	if port == 0 {
		return false
	}
	if s.keepsPortReachable(svc, svc.GetTarget()) && s.probe(service, svc.GetTarget()).GetPort() == port {
		return true // the unfinished update may have stopped all tasks that were reachable
	}
	for t := range s.TasksByService(service) {
		counts := t.HoldsReplica() || t.Revision == svc.GetCurrent()
		if counts && t.ProbeAnswer() == modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS && s.probe(service, t.Revision).GetPort() == port {
			return true
		}
	}
	return false
}

// MustBeReachable reports whether t may become healthy only by an answer at the address of its container.
func (s *Snapshot) MustBeReachable(t *Task) bool {
	return s.keepsPortReachable(s.Service(t.Service), t.Revision)
}

// keepsPortReachable reports whether the rule applies to a revision of svc. It applies only to revisions after the current one.
// A rollback to an earlier revision returns to one that has been current, but a second rollback can lead to a refused update.
func (s *Snapshot) keepsPortReachable(svc *modelv1.Service, number uint64) bool {
	r := s.Revision(id.Of(svc.GetId()), number)
	return number > svc.GetCurrent() && r.GetPortWasReachable() && !probeOf(r.GetTemplate()).GetAllowLoopback()
}

// probe returns the probe of a revision, or nil.
func (s *Snapshot) probe(service id.ID, revision uint64) *modelv1.HealthProbe {
	return probeOf(s.Revision(service, revision).GetTemplate())
}

func probeOf(template *modelv1.TaskTemplate) *modelv1.HealthProbe {
	return template.GetContainer().GetHealth().GetProbe()
}
