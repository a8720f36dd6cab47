package containerd

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/exec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestOnlyContainersWithACommandAndEnoughRoomGetAHelper(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		change func(*exec.Spec)
		want   bool
	}{
		{"no limits", func(*exec.Spec) {}, true},
		{"the lowest limits", func(s *exec.Spec) { s.Template.Limits = &modelv1.Limits{MemoryBytes: 64 << 20, Pids: 100} }, true},
		{"unlimited processes", func(s *exec.Spec) { s.Template.Container.Ulimits = []*modelv1.Ulimit{{Name: "nproc", Soft: -1}} }, true},
		{"little memory", func(s *exec.Spec) { s.Template.Limits = &modelv1.Limits{MemoryBytes: 63 << 20} }, false},
		{"few processes", func(s *exec.Spec) { s.Template.Limits = &modelv1.Limits{Pids: 99} }, false},
		{"a low ulimit", func(s *exec.Spec) { s.Template.Container.Ulimits = []*modelv1.Ulimit{{Name: "nproc", Soft: 99}} }, false},
		{"a harmless capability", func(s *exec.Spec) { s.Template.Container.CapAdd = []string{"NET_ADMIN"} }, true},
		{"SYS_ADMIN", func(s *exec.Spec) { s.Template.Container.CapAdd = []string{"sys_admin"} }, false},
		{"DAC_READ_SEARCH", func(s *exec.Spec) { s.Template.Container.CapAdd = []string{"CAP_DAC_READ_SEARCH"} }, false},
		{"all capabilities", func(s *exec.Spec) { s.Template.Container.CapAdd = []string{"ALL"} }, false},
		{"older defaults", func(s *exec.Spec) { s.Template.Defaults = 2 }, false},
		{"opted out", func(s *exec.Spec) { s.Template.Container.Health.NoHelper = true }, false},
		{"a probe", func(s *exec.Spec) { s.Template.Container.Health.Probe = &modelv1.HealthProbe{Port: 80} }, false},
		{"no check", func(s *exec.Spec) { s.Template.Container.Health = nil }, false},
		{"interactive", func(s *exec.Spec) { s.OneOff = &modelv1.OneOff{Interactive: true} }, false},
	} {
		s := exec.Spec{Template: &modelv1.TaskTemplate{Defaults: 3, Container: &modelv1.ContainerSpec{Health: &modelv1.HealthCheck{Test: []string{"CMD", "up"}}}}}
		tt.change(&s)
		check := exec.CompleteHealthCheck(s.Template.GetContainer().GetHealth(), nil, nil)
		if got := wantsCheckHelper(s, defaultSets[s.Template.GetDefaults()], check); got != tt.want {
			t.Errorf("%s: got %t, want %t", tt.name, got, tt.want)
		}
	}
}

func TestOnlyTheAnswersToTheCurrentRequestGiveAnExit(t *testing.T) {
	t.Parallel()
	const started, done = `"new" "started" ""`, `"new" "done" ""`
	for _, tt := range []struct {
		lines []string
		want  bool
	}{
		{[]string{started, `"new" "exited" "0"`, done}, true},
		{[]string{started, `"new" "exited" "0"`, `"new" "output" "late"`, done}, true},
		{[]string{`"old" "started" ""`, `"old" "exited" "0"`, `"old" "done" ""`}, false},
		{[]string{started, `"old" "exited" "0"`, done}, false},
		{[]string{`"new" "exited" "0"`, done}, false},
		{[]string{started, done}, false},
		{[]string{started, `"new" "exited" ""`, done}, false},
		{[]string{started, `"new" "exited" "4294967296"`, done}, false},
		{[]string{`"new" "refused" "no program"`}, false},
		{[]string{started, "0"}, false},
		{[]string{started}, false},
	} {
		lines := make(chan string, len(tt.lines))
		for _, line := range tt.lines {
			lines <- line
		}
		close(lines)
		run := &checkRun{id: "new", output: &strings.Builder{}}
		if err := run.follow(t.Context(), lines, &run.done); run.exited != tt.want || (err == nil) != tt.want {
			t.Errorf("%q: got %+v, %v; want an exit: %t", tt.lines, run, err, tt.want)
		}
	}
}
