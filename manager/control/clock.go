package control

import modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

// stateSince returns the log time from which lists count the age of a state, or 0 if that is the time of its commit. A
// state from before a jump of log time would look older by the size of the jump, so the agent's clock counts for it.
func stateSince(s *modelv1.TaskStatus, now, ahead int64) int64 {
	if since := s.GetAgentAt() + ahead; ahead != 0 && s.GetAgentAt() != 0 && since > s.GetAt() && since <= now {
		return since
	}
	return 0
}
