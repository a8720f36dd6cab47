package workload

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/phrase"
)

// A failingContainer prints its output for each command, which then exits with 1.
type failingContainer struct {
	exec.Controller
	output string
}

type failedProcess struct{ exec.Process }

func (c failingContainer) Exec(_ context.Context, s exec.ProcessSpec) (exec.Process, error) {
	_, err := io.WriteString(s.Stderr, c.output)
	return failedProcess{}, err
}

func (failedProcess) Wait() (exec.Exit, error) { return exec.Exit{Code: 1}, nil }

func TestTheOutputOfAFailedCommandHasTheFormThatSupportFilesMask(t *testing.T) {
	t.Parallel()
	err := runCommand(t.Context(), failingContainer{output: "reloading\nlogin as shop/hunter2 refused\n"}, "reload")
	if want := phrase.ErrorOutput("login as shop/hunter2 refused"); err == nil || !strings.HasSuffix(err.Error(), ": "+want) {
		t.Errorf("got %v, want an error that ends with %s", err, want)
	}
}
