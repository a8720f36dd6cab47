package dispatch

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// sanitizeMisplaced returns the valid findings, with limited texts.
func sanitizeMisplaced(all []*modelv1.MisplacedData) (out []*modelv1.MisplacedData) {
	for _, m := range all[:min(len(all), volumespec.MaxMisplaced)] {
		if len(m.GetTask()) == id.Size && volumespec.ValidateName(m.GetVolume()) == nil {
			out = append(out, &modelv1.MisplacedData{
				Task: m.GetTask(), Filled: rpc.OneLine(m.GetFilled(), maxName), Volume: m.GetVolume(), Target: rpc.OneLine(m.GetTarget(), maxName),
			})
		}
	}
	return out
}

// sanitizeDeletions returns the last deletions with limited texts, or nil for a list without a valid id.
func sanitizeDeletions(d *dispatchv1.VolumeDeletions) *dispatchv1.VolumeDeletions {
	if len(d.GetLast().GetList()) != id.Size {
		return nil
	}
	out, all := &dispatchv1.VolumeDeletions{Last: &modelv1.DeletionMark{List: d.GetLast().GetList(), Number: d.GetLast().GetNumber()}}, d.GetEntries()
	for _, one := range all[max(0, len(all)-volumespec.MaxDeletions):] {
		c := one.GetCopy()
		out.Entries = append(out.Entries, &dispatchv1.VolumeDeletion{
			Name: rpc.OneLine(one.GetName(), maxName), Reason: rpc.OneLine(one.GetReason(), maxName), At: one.GetAt(),
			Copy: &modelv1.KeptCopy{Service: rpc.OneLine(c.GetService(), maxName), Slot: c.GetSlot(), Target: rpc.OneLine(c.GetTarget(), maxName), Size: c.GetSize()},
		})
	}
	return out
}

// applyVolumeFindings stores the misplaced data that a node has reported last, and queues an event for each new deletion. The
// commit with these events also stores the position in the node's list, so that the next leader does not repeat them.
func (l *leases) applyVolumeFindings(snap *store.Snapshot, node id.ID, ls *lease) {
	if snap.FeatureLevel() < featurelevel.Seventh {
		return
	}
	s := cloneStatus(ls.status)
	s.MisplacedData = slices.DeleteFunc(slices.Clone(ls.health.GetMisplacedData()), func(m *modelv1.MisplacedData) bool {
		x, _ := id.FromBytes(m.GetTask()) // a zero id matches no task
		t := snap.Task(x)
		return t == nil || t.Node != node
	})
	if reported := ls.health.GetDeletions(); reported != nil {
		l.events = append(l.events, deletionEvents(node, s.GetLastDeletion(), reported)...)
		s.LastDeletion = reported.GetLast()
	}
	if !proto.Equal(s, ls.status) {
		l.set(ls, s)
	}
}

// deletionEvents returns the events for the deletions of a node that follow known, which can be nil.
func deletionEvents(node id.ID, known *modelv1.DeletionMark, reported *dispatchv1.VolumeDeletions) (events []*logv1.Operation) {
	add := func(e *logv1.Event) {
		e.Type, e.Action, e.Node = "volume", "discard", node.Bytes()
		events = append(events, &logv1.Operation{Op: &logv1.Operation_Event{Event: e}})
	}
	count, entries := reported.GetLast().GetNumber(), reported.GetEntries()
	if bytes.Equal(known.GetList(), reported.GetLast().GetList()) {
		count -= min(count, known.GetNumber()) // the disk of a host can return to a snapshot
	}
	if have := uint64(len(entries)); count > have {
		add(&logv1.Event{Reason: fmt.Sprintf("the node has deleted %d more copies, which only the log of its daemon names", count-have)})
	} else {
		entries = entries[have-count:]
	}
	for _, one := range entries {
		c := one.GetCopy()
		attributes := map[string]string{"bytes": strconv.FormatInt(c.GetSize(), 10), "time": time.Unix(0, one.GetAt()).UTC().Format(time.RFC3339)}
		if c.GetService() != "" {
			attributes["service"], attributes["slot"], attributes["path"] = c.GetService(), strconv.FormatUint(c.GetSlot(), 10), c.GetTarget()
		}
		add(&logv1.Event{Name: one.GetName(), Reason: one.GetReason(), Attributes: attributes})
	}
	return events
}
