package clustervolume

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-project/skep/internal/csicall"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
)

// faultAge is the time for which the text of a fault stays while its code repeats. Drivers put request ids into their messages,
// and each new text is an entry in the log.
const faultAge = 10 * time.Minute

// A callKey identifies a call among those of its volume.
type callKey struct {
	action     Action
	attachment id.ID
	// host is the driver's id of the attachment's node.
	host string
}

func (c Call) key() callKey {
	return callKey{c.Action, id.Of(c.Attachment.GetId()), c.Attachment.GetDriverNodeId()}
}

// excludes reports whether two calls must not overlap. Only those for different hosts may: after a forced detach, the call for
// the dropped attachment can still run, and would undo the next one.
func (k callKey) excludes(other callKey) bool {
	return k.host == "" || other.host == "" || k.host == other.host
}

// An attempt is the state of a call over its repetitions.
type attempt struct {
	// conditions is the result of conditionsOf for the last repetition.
	conditions string
	// stop is set while the call runs, since began and at the task controller.
	stop       context.CancelFunc
	began      time.Time
	controller id.ID

	// After a failure, the call waits for pause until retryAt. If it is refused, it waits for other conditions.
	pause   time.Duration
	retryAt time.Time
	refused bool
	// misses counts the repetitions that did not reach a plugin. After each, the next task of the controller has its turn.
	misses int

	fault   string
	code    codes.Code
	faultAt time.Time
}

// conditionsOf returns a text that changes when a failed call has a new chance. It contains only the ids of secrets.
func conditionsOf(snap *store.Snapshot, c Call, controllers []*store.Task) string {
	spec := c.Volume.GetSpec()
	all := []any{spec.GetRequiredBytes(), c.Volume.GetRemoving(), c.Attachment.GetHostOff(), len(c.Volume.GetAttachments()) > 0, c.DriverNodeIDs}
	for _, s := range spec.GetSecrets() {
		all = append(all, s.GetKey(), s.GetSecret())
	}
	for _, t := range controllers {
		all = append(all, t.ID)
	}
	if c.Action == Create {
		all = append(all, nodeTopologies(snap, spec.GetDriver()), len(awaitedPlugins(snap, spec.GetDriver())) > 0)
	}
	return fmt.Sprintln(all...)
}

func (a *attempt) runs() bool { return a.stop != nil }

func (a *attempt) isDue(now time.Time) bool { return !a.runs() && !a.refused && !now.Before(a.retryAt) }

// fail begins the next pause. An attach or a detach is always repeated: the operator repairs it in the storage system, which
// changes no condition.
func (a *attempt) fail(o outcome, now time.Time) {
	a.pause = csicall.Backoff.Next(a.pause)
	a.retryAt, a.refused = now.Add(a.pause), needsChange(o.err) && !o.key.action.concernsAttachments()
	code := status.Code(o.err)
	if errors.Is(o.err, errUnreachable) {
		a.misses++
		code = codes.Unavailable
	}
	if code != a.code || now.Sub(a.faultAt) >= faultAge {
		a.fault, a.code, a.faultAt = o.fault, code, now
	}
}

// deadline returns the time at which the call becomes slow or due.
func (a *attempt) deadline() time.Time {
	if a.runs() {
		return a.began.Add(csicall.Slow)
	}
	return a.retryAt
}
