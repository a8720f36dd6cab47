package explain

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
)

// slowCommit is the time for a change from which it delays tasks noticeably: each of them needs several changes until it
// runs. Usual is less than a tenth.
const slowCommit = 500 * time.Millisecond

// commitTimesTimeout limits the wait for the leader, which other answers do not need.
const commitTimesTimeout = 2 * time.Second

// explainCommits adds that the leader is slow, if something is on its way that waits for no image.
func (s *Server) explainCommits(ctx context.Context, e *explainer) {
	waits := slices.ContainsFunc(e.found, func(f finding) bool { return f.rank == rankWaiting })
	if !waits || e.pulls.IsPulling() || s.cfg.Group.Contact() != nil {
		return
	}
	ctx, stop := context.WithTimeout(ctx, commitTimesTimeout)
	defer stop()
	commit, write, err := s.cfg.Group.CommitTimes(ctx)
	if err != nil || commit < slowCommit {
		return
	}
	leader := e.nodeName(id.Of(e.snap.Member(s.cfg.Group.Leader()).GetNode()))
	cause := fmt.Sprintf("every step is slow: the leader %s takes %v to commit a change", leader, commit.Round(10*time.Millisecond))
	if write < commit/2 {
		e.add(rankDegraded, cause, "ctl node ls", fmt.Sprintf("its disk takes only %v of that: the other managers or the network are slow", write.Round(10*time.Millisecond)))
		return
	}
	e.add(rankDegraded, cause, "iostat -x 5 2", fmt.Sprintf("its disk takes %v to write the log", write.Round(10*time.Millisecond)), "run the command on the machine of "+leader)
}
