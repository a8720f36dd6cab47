package containerd_test

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/exec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheCommandOfAnInteractiveTaskStartsOnceAndEndsIt(t *testing.T) {
	th := newTestHost(t)
	for code, variable := range []string{secretVariable, "DB=app:x"} {
		spec := th.specWithPassword(shell(`read code; echo $DB; exit $code`), "x", variable)
		spec.OneOff = &modelv1.OneOff{Interactive: true}
		c, output := th.runtime.Task(spec), exec.NewOutput(100)
		input, typed := io.Pipe()
		command := exec.ProcessSpec{ID: "first", TaskCommand: true, Stdin: input, Stdout: output}
		th.must(c.Prepare(th.ctx))
		if _, err := c.Exec(th.ctx, command); !errors.Is(err, exec.ErrGone) {
			t.Fatalf("before the start: got %v, want ErrGone", err)
		}
		th.must(c.Start(th.ctx))
		p, err := c.Exec(th.ctx, command)
		th.must(err)
		_, err = th.newRuntime(th.cluster, th.node).Task(spec).Exec(th.ctx, exec.ProcessSpec{ID: "second", TaskCommand: true})
		if err == nil || !strings.Contains(err.Error(), "started already") {
			t.Errorf("the next agent gets %v, want a refusal", err)
		}
		typed.Write([]byte{'0' + byte(code), '\n'})
		typed.Close()
		exit, err := p.Wait()
		th.must(err)
		end, err := c.Wait(th.ctx)
		th.must(err)
		if int(exit.Code) != code || int(end.Code) != code || output.String() != "app:x\n" || th.printed(spec) != "" {
			t.Errorf("the command ends with %d, %q and the container with %d, %q; want code %d", exit.Code, output, end.Code, th.printed(spec), code)
		}
	}
}
