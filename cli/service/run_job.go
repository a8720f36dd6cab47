package service

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/exec"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// outputRound is how long ctl follows the output before it reads the state of the job again. The log of a lost task never ends.
const outputRound = 10 * time.Second

// A log has room for more than safeLogBytes, so a reader that has got less has missed nothing. It adds linePrefix bytes to each line.
const safeLogBytes, linePrefix = 19 << 20, 40

var errJobRemoved = errors.New("it was removed, so the result of its command is unknown")

// A oneOffJob is the job of "ctl service run".
type oneOffJob struct {
	api      *conn.Conn
	limit    time.Duration // for an answer of the managers
	id, name string
	// run and task are the last known state. task is nil before its creation.
	run  *modelv1.JobRun
	task *modelv1.Task
	// printed is the last line of the output so far, and complete is true if no other follows.
	printed  localv1.LogPosition
	complete bool
	logBytes int             // that the printed lines took in the log
	shown    map[string]bool // warnings
}

func (j *oneOffJob) ended() bool { return j.run.GetEndedAt() != 0 }
func (j *oneOffJob) exited() bool {
	return j.task.GetStatus() != nil && j.task.GetStatus().ExitCode != nil
}

// started reports whether the container is known to have run, and unstarted whether it is known that it has not.
func (j *oneOffJob) started() bool { return j.task.GetRanAt() != 0 || j.exited() }
func (j *oneOffJob) unstarted() bool {
	return len(j.task.GetNode()) == 0 || j.task.GetStatus().GetState() == taskstate.Rejected
}

// await reads the state of the job until it has ended or done returns true.
func (j *oneOffJob) await(ctx context.Context, done func() bool) error {
	reached := errors.New("reached")
	handle := func(m *controlv1.WatchServiceResponse) error {
		svc := m.GetService().GetService()
		if m.GetRemoved() || svc.GetRemoving() {
			return errJobRemoved
		}
		if svc != nil {
			j.run = servicemode.LastRun(svc)
		}
		for _, v := range m.GetTasks() {
			j.task = v.GetTask()
		}
		if j.ended() || done() {
			return reached
		}
		if reason := j.task.GetReason(); reason != "" && len(j.task.GetNode()) == 0 {
			j.warn("job " + j.name + " waits: " + reason)
		}
		return nil
	}
	for ctx.Err() == nil {
		switch err := conn.Follow(ctx, j.api, controlv1.ControlClient.WatchService, &controlv1.WatchServiceRequest{Ref: j.id}, j.limit,
			conn.Listener[controlv1.WatchServiceResponse]{Begin: func() {}, Handle: handle}); {
		case errors.Is(err, reached):
			return nil
		case errdefs.IsNotFound(err), errors.Is(err, errJobRemoved):
			return fmt.Errorf("job %s: %w", j.name, errJobRemoved)
		case err != nil:
			return err
		}
	}
	return ctx.Err()
}

func (j *oneOffJob) warn(text string) {
	if !j.shown[text] {
		j.shown[text] = true
		j.api.Streams().Warn(text)
	}
}

// attach starts the command of an interactive job.
func (j *oneOffJob) attach(ctx context.Context, start *controlv1.ExecStart) error {
	if err := j.await(ctx, j.started); err != nil {
		return err
	}
	if j.ended() {
		return j.notStarted()
	}
	start.Ref = formatter.ID(j.task.GetId())
	exit := exec.Attach(ctx, j.api, start, j.limit)
	if exit != nil && !errors.As(exit, new(iostreams.Status)) {
		return exit
	}
	// Only the end of the job shows whether the swarm has stopped the command. An interrupt was meant for the command.
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), j.limit)
	defer stop()
	switch err := j.await(ctx, j.ended); {
	case errors.Is(err, errJobRemoved):
		return err
	case err != nil:
		return j.unknown(err.Error())
	case !j.hasResult(), exit == nil && j.task.GetStatus().GetExitCode() != 0: // the container has ended before all output was read
		return j.unknown(j.reason())
	}
	return exit
}

// notStarted returns why the container did not start, with the exit code of "ctl exec" if its program is the reason.
func (j *oneOffJob) notStarted() error {
	err := fmt.Errorf("job %s did not start: %s", j.name, j.reason())
	if code := phrase.StartStatus(j.reason()); code != 0 && phrase.NamesProgram(j.reason()) {
		return &iostreams.Error{Code: int(code), Err: err}
	}
	return err
}

func (j *oneOffJob) unknown(why string) error {
	return fmt.Errorf("job %s: the result of the command is unknown: %s", j.name, why)
}

// follow prints the output, and returns the result. The job stays if its log can show more than ctl has.
func (j *oneOffJob) follow(ctx context.Context) error {
	err := j.printUntilEnd(ctx)
	switch {
	case ctx.Err() != nil:
		if !j.remove(ctx) {
			return ctx.Err()
		}
		return fmt.Errorf("interrupted: job %s was removed, which stops its command", j.name)
	case errors.Is(err, errJobRemoved):
		return err
	case err != nil:
		return iostreams.WithHint(fmt.Errorf("job %s continues without ctl: %w", j.name, err), "follow it with: ctl service logs --follow "+j.name)
	case j.unstarted(), j.hasResult() && j.complete:
		j.remove(ctx)
	case j.hasResult():
		j.warn(fmt.Sprintf(`the output can be incomplete; "ctl service logs %s" shows it for an hour`, j.name))
	}
	return j.result()
}

func (j *oneOffJob) printUntilEnd(ctx context.Context) error {
	hasOutput := func() bool { return j.started() && !j.complete }
	for {
		if err := j.await(ctx, hasOutput); err != nil || !hasOutput() {
			return err
		}
		before := j.printed.GetAfter()
		if err := j.printOutput(ctx); err != nil || j.ended() && j.printed.GetAfter() == before {
			return err
		}
	}
}

// printOutput continues the output for at most outputRound.
func (j *oneOffJob) printOutput(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx) // at a deadline, the manager could end the stream first
	defer stop()
	defer time.AfterFunc(outputRound, stop).Stop()
	j.printed.Task = j.task.GetId()
	req := &controlv1.ReadServiceLogsRequest{Refs: []string{formatter.ID(j.task.GetId())}, Follow: true, Positions: []*localv1.LogPosition{&j.printed}}
	var unwritten error
	err := conn.Follow(ctx, j.api, controlv1.ControlClient.ReadServiceLogs, req, j.limit, conn.Listener[controlv1.ReadServiceLogsResponse]{
		Begin: func() {},
		Handle: func(m *controlv1.ReadServiceLogsResponse) error {
			unwritten = j.print(m)
			return unwritten
		},
	})
	if j.complete = err == nil && ctx.Err() == nil; ctx.Err() != nil || errdefs.IsNotFound(err) { // await reports the reason
		return unwritten
	}
	return err
}

// print writes each line to its stream, as the command has written it.
func (j *oneOffJob) print(m *controlv1.ReadServiceLogsResponse) error {
	for _, l := range m.GetLines() {
		to, text := j.api.Streams().Out, l.GetText()
		if l.GetStderr() {
			to = j.api.Streams().Err
		}
		if !l.GetPartial() {
			text = append(text, '\n')
		}
		if _, err := iostreams.Raw(to).Write(text); err != nil {
			return fmt.Errorf("write the output: %w", err)
		}
		if j.logBytes += linePrefix + len(text); j.logBytes > safeLogBytes {
			j.warn("the output is larger than the log of the job, so lines can be missing; with --interactive, none is lost")
		}
		j.printed.After = max(j.printed.GetAfter(), l.GetTime())
	}
	for _, text := range m.GetWarnings() {
		j.warn(text)
	}
	return nil
}

// hasResult reports whether the command has ended by itself. One that was stopped can exit with 0 before its work is done.
func (j *oneOffJob) hasResult() bool {
	status := j.task.GetStatus()
	failed := status.GetState() == taskstate.Failed && status.GetExitCode() != 0 && !j.task.GetHostLost()
	return failed || j.run.GetState() == modelv1.JobRunState_JOB_RUN_STATE_COMPLETED
}

// result returns the exit status of an ended job, or why it has none.
func (j *oneOffJob) result() error {
	code, text := j.task.GetStatus().GetExitCode(), j.task.GetStatus().GetError()
	switch {
	case j.unstarted():
		return j.notStarted()
	case !j.hasResult():
		return iostreams.WithHint(j.unknown(j.reason()), "check what it has done before you repeat it; its output stays for an hour: ctl service logs "+j.name)
	case text != "" && text != phrase.NonZeroExit(code): // such as a lack of memory
		j.warn(text)
	}
	if code != 0 {
		return iostreams.Status(code)
	}
	return nil
}

func (j *oneOffJob) reason() string {
	if text := j.task.GetStatus().GetError(); text != "" {
		return text
	}
	return j.run.GetMessage()
}

// remove removes the job, also after an interrupt, and reports whether it is gone. A failure does not hide the result of the command.
func (j *oneOffJob) remove(ctx context.Context) bool {
	_, err := conn.ChangeInTime(context.WithoutCancel(ctx), j.api, controlv1.ControlClient.RemoveService, &controlv1.RemoveServiceRequest{RequestId: conn.RequestID(), Ref: j.id})
	if err != nil && !errdefs.IsNotFound(err) {
		j.warn(fmt.Sprintf("job %s was not removed: %v; remove it with: ctl service rm %s", j.name, err, j.name))
		return false
	}
	return true
}
