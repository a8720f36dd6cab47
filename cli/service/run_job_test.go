package service

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/skep-project/skep/cli/exec"
	"github.com/skep-project/skep/cli/iostreams"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestOnlyACommandThatEndedByItselfGivesItsExitCode(t *testing.T) {
	t.Parallel()
	const unknown = "125 job j: the result of the command is unknown: why"
	for task, want := range map[string]string{
		`node: "n" status {state: TASK_STATE_FAILED exit_code: 7}`:                   "7 ",
		`node: "n" status {state: TASK_STATE_RUNNING}`:                               unknown,
		`node: "n" status {state: TASK_STATE_ASSIGNED}`:                              unknown,
		`node: "n" status {state: TASK_STATE_SHUTDOWN exit_code: 0}`:                 unknown,
		`node: "n" status {state: TASK_STATE_FAILED exit_code: 0}`:                   unknown,
		`node: "n" status {state: TASK_STATE_FAILED exit_code: 143} host_lost: true`: unknown,
		`node: "n" status {state: TASK_STATE_REJECTED error: "no image"}`:            "125 job j did not start: no image",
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
