package service

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/exec"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestOnlyACommandThatEndedByItselfGivesItsExitCode(t *testing.T) {
	t.Parallel()
	const unknown = "125 job j: the result of the command is unknown: why"
	for task, want := range map[string]string{
		`node: "n" status {state: TASK_STATE_FAILED exit_code: 7}`:                                  "7 ",
		`node: "n" status {state: TASK_STATE_RUNNING}`:                                              unknown,
		`node: "n" status {state: TASK_STATE_ASSIGNED}`:                                             unknown,
		`node: "n" status {state: TASK_STATE_SHUTDOWN exit_code: 0}`:                                unknown,
		`node: "n" status {state: TASK_STATE_FAILED exit_code: 0}`:                                  unknown,
		`node: "n" status {state: TASK_STATE_FAILED exit_code: 143} host_lost: true`:                unknown,
		`node: "n" status {state: TASK_STATE_REJECTED error: "no image"}`:                           "125 job j did not start: no image",
		`node: "n" status {state: TASK_STATE_REJECTED error: "exec: x: executable file not found"}`: "127 job j did not start",
		`node: "n" status {state: TASK_STATE_REJECTED error: "mount /exec: permission denied"}`:     "125 job j did not start",
		``: "125 job j did not start: why",
	} {
		j := &oneOffJob{name: "j", task: &modelv1.Task{}, run: &modelv1.JobRun{State: modelv1.JobRunState_JOB_RUN_STATE_FAILED, Message: "why"}}
		if err := prototext.Unmarshal([]byte(task), j.task); err != nil {
			t.Fatal(err)
		}
		err := exec.Failed(j.result())
		if got := fmt.Sprint(iostreams.Code(err), " ", err); !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %q, want %q", task, got, want)
		}
	}
}

func TestOutputThatCanHaveGapsGetsAWarning(t *testing.T) {
	t.Parallel()
	for lines, want := range map[int]int{400_000: 0, 500_000: 1} { // two files of a log hold 511,500 empty lines
		var stderr strings.Builder
		j := &oneOffJob{api: conn.New(&iostreams.Streams{Out: io.Discard, Err: &stderr}, nil), shown: map[string]bool{}}
		err := j.print(&controlv1.ReadServiceLogsResponse{Lines: make([]*localv1.LogLine, lines)})
		if err != nil || strings.Count(stderr.String(), "lines can be missing") != want {
			t.Errorf("%d lines: got %q, %v; want %d warnings", lines, &stderr, err, want)
		}
	}
}
