package liveness

import (
	"maps"
	"slices"
	"time"

	"github.com/skep-project/skep/agent/network/overlay"
)

const (
	// SurveyPause is the time for which a survey waits for an answer, and so the time between two requests to a node that does not answer.
	SurveyPause = time.Second
	// surveyRest is the time for which a survey does not ask a node that has answered. Answers to the quicker requests count too,
	// so a node with tasks costs no further packets.
	surveyRest = 3 * time.Second
	// minUnanswered is the number of requests in a row without an answer after which a survey calls a node silent. They outlast
	// two repetitions of a handshake.
	minUnanswered = 12
	// early makes a request due a little sooner, so that an exchange just before the due time does not delay it by a whole pause.
	early = SurveyPause / 10
)

// A survey finds out slowly and with certainty which nodes answer, for the managers. It counts requests and not time, so a pause
// of this process does not make other nodes silent. The zero value is ready to use.
type survey struct {
	surveyed map[overlay.Number]*surveyedNode
}

type surveyedNode struct {
	answered   bool // at any time
	unanswered int  // requests since the last answer
	due        time.Time
}

// updateSurvey adds the answers since the last call, and returns the nodes to ask now. It forgets all nodes but the given ones.
func (s *survey) updateSurvey(now time.Time, nodes, answers map[overlay.Number]none) (ask []overlay.Number) {
	if s.surveyed == nil {
		s.surveyed = map[overlay.Number]*surveyedNode{}
	}
	maps.DeleteFunc(s.surveyed, func(n overlay.Number, _ *surveyedNode) bool { _, is := nodes[n]; return !is })
	restEnds := false
	for n := range nodes {
		node := s.surveyed[n]
		if node == nil {
			node = &surveyedNode{}
			s.surveyed[n] = node
		}
		if _, has := answers[n]; has {
			*node = surveyedNode{answered: true, due: now.Add(surveyRest - early)}
		}
		restEnds = restEnds || node.rests() && !now.Before(node.due)
	}
	for n, node := range s.surveyed {
		// Requests that leave together wake this process and the tunnel process only once.
		joins := restEnds && node.rests() && node.due.Sub(now) <= surveyRest-SurveyPause
		if joins || !now.Before(node.due) {
			node.unanswered, node.due = node.unanswered+1, now.Add(SurveyPause-early)
			ask = append(ask, n)
		}
	}
	return ask
}

// rests reports whether the node has answered the last request.
func (n *surveyedNode) rests() bool { return n.answered && n.unanswered == 0 }

// AllAnswer reports whether the survey has nodes, and none of them has missed a request since its last answer.
func (s *survey) AllAnswer() bool {
	for _, node := range s.surveyed {
		if !node.answered || node.unanswered > 1 { // the answer to the last request may be on its way
			return false
		}
	}
	return len(s.surveyed) > 0
}

// SurveyWait returns the time until the survey needs the next exchange. It is longer than SurveyPause while all nodes have answered.
func (s *survey) SurveyWait(now time.Time) time.Duration {
	if len(s.surveyed) == 0 {
		return SurveyPause
	}
	wait := surveyRest
	for _, node := range s.surveyed {
		wait = min(wait, node.due.Add(early).Sub(now))
	}
	return max(wait, SurveyPause)
}

// Survey returns the surveyed nodes that answer and those that are silent, in ascending order. A node is silent after about 15 s
// without an answer, or after patience if that is longer. A new node is in neither list until then.
func (s *survey) Survey(patience time.Duration) (answering, silent []uint32) {
	limit := max(minUnanswered, int(patience/SurveyPause))
	for n, node := range s.surveyed {
		if node.unanswered > limit { // the last request may still get its answer
			silent = append(silent, uint32(n))
		} else if node.answered {
			answering = append(answering, uint32(n))
		}
	}
	slices.Sort(answering)
	slices.Sort(silent)
	return answering, silent
}
