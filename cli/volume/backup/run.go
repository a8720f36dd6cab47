package backup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// reportInterval is the time between two reads of the progress of a task.
	reportInterval = 5 * time.Second
	// resultPatience limits the wait for the output of a task that has ended. The command then fails.
	resultPatience = 10 * time.Second
	// maxResult limits a result in bytes. A longer one counts as missing.
	maxResult = 64 << 20
)

// A watchedRun shows the progress of one run of a job.
type watchedRun struct {
	api *conn.Conn
	// what names the work in messages, such as "restore db".
	what string
	// hasNoLog is true if an operator has told the job to discard its output. Only the state of its task is then known.
	hasNoLog bool
	// position is that of the last line of the current task, and stdout has its standard output.
	position *localv1.LogPosition
	stdout   []byte
	// state is the last one that was printed.
	state string
}

// awaitRun returns the result of the last run of a job. It does not wait for the restart of a task that has failed.
func (r *repository) awaitRun(ctx context.Context, job, what string) (backupspec.Result, error) {
	w, s := watchedRun{api: r.api, what: what}, r.api.Streams()
	w.hasNoLog = r.jobNamed(job).GetTemplate().GetLogDriver().GetName() == "none"
	r.api.Waiting("the job to %s", what)
	for reported := s.Now(); ; {
		t, err := r.currentTask(ctx, job)
		switch {
		case err != nil:
			return backupspec.Result{}, fmt.Errorf("%s: %w", what, err)
		case hasEnded(t):
			return w.result(ctx, t.GetTask())
		case t != nil && s.Now().Sub(reported) >= reportInterval:
			w.report(ctx, t)
			reported = s.Now()
		}
		if err := r.api.Pause(ctx); err != nil {
			return backupspec.Result{}, err
		}
	}
}

// hasEnded reports whether a task has ended by itself. One that was lost with its node gets a successor.
func hasEnded(t *controlv1.TaskView) bool {
	state := t.GetTask().GetStatus().GetState()
	return state == taskstate.Complete || state == taskstate.Failed || state == taskstate.Rejected
}

// currentTask returns the task of the last run that has ended, or else the newest one, or nil.
func (r *repository) currentTask(ctx context.Context, job string) (current *controlv1.TaskView, err error) {
	v, err := r.getJob(ctx, job)
	if err != nil {
		return nil, err
	}
	resp, err := conn.ReadForChange(ctx, r.api, controlv1.ControlClient.ListTasks, &controlv1.ListTasksRequest{Filter: &controlv1.Filter{Services: []string{job}}})
	run := servicemode.LastRun(v.GetService())
	for _, t := range resp.GetTasks() {
		switch {
		case t.GetTask().GetRun() != run.GetNumber():
		case hasEnded(t):
			return t, nil
		case t.GetTask().GetCreatedIndex() > current.GetTask().GetCreatedIndex():
			current = t
		}
	}
	if err == nil && run.GetEndedAt() != 0 {
		err = fmt.Errorf("run %d of job %s has ended: %s", run.GetNumber(), job, run.GetMessage())
	}
	return current, err
}

// report prints the new output of a task, or why it does not run.
func (w *watchedRun) report(ctx context.Context, t *controlv1.TaskView) {
	var state string
	switch {
	case t.GetUnknownSince() != 0:
		state = "node " + t.GetNodeName() + " does not answer"
	case t.GetNodeName() == "":
		state = "waiting: " + cmp.Or(t.GetTask().GetReason(), "for a node")
	case t.GetTask().GetStatus().GetState() < taskstate.Running:
		state = "preparing on node " + t.GetNodeName()
	default:
		w.readOutput(ctx, t.GetTask())
	}
	if state != w.state && state != "" {
		w.api.Streams().Info("%s: %s", w.what, state)
	}
	w.state = state
}

// readOutput prints the new lines of standard error, and collects standard output. After a failure, the next call continues.
func (w *watchedRun) readOutput(ctx context.Context, t *modelv1.Task) {
	if !bytes.Equal(w.position.GetTask(), t.GetId()) {
		w.position, w.stdout = &localv1.LogPosition{Task: t.GetId()}, nil
	}
	req := &controlv1.ReadServiceLogsRequest{Refs: []string{formatter.ID(t.GetId())}, Positions: []*localv1.LogPosition{w.position}}
	_ = conn.Follow(ctx, w.api, controlv1.ControlClient.ReadServiceLogs, req, conn.AnswerTimeout,
		conn.Listener[controlv1.ReadServiceLogsResponse]{Begin: func() {}, Handle: w.addLines})
}

func (w *watchedRun) addLines(resp *controlv1.ReadServiceLogsResponse) error {
	for _, line := range resp.GetLines() {
		if w.position.After = line.GetTime(); line.GetStderr() {
			w.api.Streams().Info("%s: %s", w.what, line.GetText())
		} else if len(w.stdout) < maxResult {
			w.stdout = append(w.stdout, line.GetText()...)
		}
	}
	return nil
}

// result returns what a task has printed at its end. The report of the end can arrive before the output.
func (w *watchedRun) result(ctx context.Context, t *modelv1.Task) (result backupspec.Result, err error) {
	now, status := w.api.Streams().Now, t.GetStatus()
	if w.hasNoLog && status.GetState() == taskstate.Complete {
		return result, nil
	}
	failure := "the node has not returned the output of task " + formatter.ShortID(t.GetId())
	if status.GetState() != taskstate.Complete {
		failure = cmp.Or(status.GetError(), "its task has failed")
	}
	for limit := now().Add(resultPatience); status.ExitCode != nil && now().Before(limit); {
		if w.readOutput(ctx, t); json.Unmarshal(w.stdout, &result) == nil {
			if status.GetState() == taskstate.Complete {
				return result, nil
			}
			break
		}
		if err := w.api.Pause(ctx); err != nil {
			return result, err
		}
	}
	return result, iostreams.WithHint(errors.New(w.what+": "+cmp.Or(result.Error, failure)), cmp.Or(result.Hint, "mend the cause, then repeat the command"))
}
