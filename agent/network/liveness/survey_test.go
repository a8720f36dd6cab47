package liveness

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/network/overlay"
)

// A surveySimulation runs a survey of node 2.
type surveySimulation struct {
	survey
	now      time.Time
	arriving map[overlay.Number]none
	requests int
}

// run makes one exchange in each pause for a time, and calls answers for each request.
func (s *surveySimulation) run(d, pause time.Duration, answers func() bool) {
	for end := s.now.Add(d); s.now.Before(end); s.now = s.now.Add(pause) {
		asked := s.updateSurvey(s.now, map[overlay.Number]none{2: {}}, s.arriving)
		s.arriving, s.requests = nil, s.requests+len(asked)
		if len(asked) > 0 && answers() {
			s.arriving = map[overlay.Number]none{2: {}}
		}
	}
}

func (s *surveySimulation) result(patience time.Duration) string {
	switch answering, silent := s.Survey(patience); {
	case slices.Contains(answering, 2):
		return "answering"
	case slices.Contains(silent, 2):
		return "silent"
	}
	return "unknown"
}

func TestASurveyCallsANodeSilentOnlyAfterManyRequests(t *testing.T) {
	t.Parallel()
	s := &surveySimulation{}
	for _, step := range []struct {
		name               string
		d, pause, patience time.Duration
		answers            bool
		want               string
	}{
		{"a new node", 10 * time.Second, Round, 0, false, "unknown"},
		{"a node that has never answered", 5 * time.Second, Round, 0, false, "silent"},
		{"the first answer", 2 * time.Second, Round, 0, true, "answering"},
		{"a process that rarely runs", 10 * time.Minute, time.Minute, 0, false, "answering"},
		{"the next answer", 2 * time.Second, SurveyPause, 0, true, "answering"},
		{"two lost handshakes", 11 * time.Second, SurveyPause, 0, false, "answering"},
		{"a longer silence", 6 * time.Second, SurveyPause, 0, false, "silent"},
		{"the same with a long lease", 0, SurveyPause, time.Minute, false, "answering"},
	} {
		s.run(step.d, step.pause, func() bool { return step.answers })
		if got := s.result(step.patience); got != step.want {
			t.Errorf("%s: the node is %s, want %s", step.name, got, step.want)
		}
	}
}

func TestASurveyAsksRarelyAndNeverANodeThatAnswersAnyway(t *testing.T) {
	t.Parallel()
	s := &surveySimulation{}
	if s.run(time.Minute, SurveyPause, func() bool { return true }); s.requests != 15 {
		t.Errorf("got %d requests in a minute, want 15", s.requests)
	}
	for range 100 {
		s.now = s.now.Add(Round)
		if asked := s.updateSurvey(s.now, map[overlay.Number]none{2: {}}, map[overlay.Number]none{2: {}}); len(asked) > 0 {
			t.Fatalf("the survey asks %v, which has just answered", asked)
		}
	}
}

// Tasks move only if two peers report a node as silent for 40 s without a break.
func TestPacketLossMakesANodeSilentOnlyForMoments(t *testing.T) {
	t.Parallel()
	random, s := rand.New(rand.NewPCG(1, 2)), &surveySimulation{}
	silentFor := 0
	for range 24 * 3600 {
		s.run(SurveyPause, SurveyPause, func() bool { return min(random.Float64(), random.Float64()) > 0.3 })
		if silentFor++; s.result(0) != "silent" {
			silentFor = 0
		}
		if silentFor > 15 {
			t.Fatalf("with 30 %% loss in each direction, the node is silent for %d s", silentFor)
		}
	}
}

func TestASurveyOfNodesThatAnswerNeedsTwoExchangesInFourSeconds(t *testing.T) {
	t.Parallel()
	var s survey
	var now time.Time
	nodes, answers := map[overlay.Number]none{}, map[overlay.Number]none{}
	run := func(d time.Duration, answering bool) (exchanges int) {
		for end := now.Add(d); now.Before(end); now = now.Add(s.SurveyWait(now)) {
			asked := s.updateSurvey(now, nodes, answers)
			clear(answers)
			for _, n := range asked {
				if answering {
					answers[n] = none{}
				}
			}
			exchanges++
		}
		return exchanges
	}
	for n := range overlay.Number(4) { // each begins in another second
		nodes[n] = none{}
		run(SurveyPause, true)
	}
	run(12*time.Second, true)
	if got := run(time.Minute, true); got != 30 {
		t.Errorf("got %d exchanges in a minute, want 30", got)
	}
	run(16*time.Second, false)
	if _, silent := s.Survey(0); len(silent) != len(nodes) {
		t.Errorf("after 16 s without an answer, the silent nodes are %v, want all", silent)
	}
}
