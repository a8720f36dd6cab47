package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// settleTime is how long a host may show the effects of a fault after its repair. In
	// that time the node must reconnect, receive the state of its tasks, and stop those
	// that were replaced.
	settleTime = 20 * time.Second
	// lossTime is the shortest time after which managers consider an unreachable host
	// lost: the lease, minus the time from the last heartbeat to the fault.
	lossTime = 7 * time.Second
)

// checkSlots checks the containers in a history. A host counts as lost during a fault
// that may cut it off from the managers, and until settleTime after it.
//
//   - Two containers of one slot run at the same time only while the host of one of them
//     is lost, and has been for lossTime, because a replacement is not created sooner.
//   - A container on a host that is not lost does not end.
//
// Faults of other hosts excuse neither, and a fault during which a host must stay in
// contact excuses nothing. The check has no false alarms from timing: two containers
// overlap only if two scans found both. It leaves out the services of trials, which are
// updated and removed on purpose.
func checkSlots(h history) error {
	var faults []error
	bySlot := map[string][]containerRun{}
	for _, r := range h.containers {
		if strings.HasPrefix(r.Slot, trialPrefix) {
			continue
		}
		bySlot[r.Slot] = append(bySlot[r.Slot], r)
		if r.Gone > 0 && !h.excused(r.Host, r.To, r.Gone) {
			faults = append(faults, fmt.Errorf("slots: %s ended at %v without a fault on that host", r, seconds(r.Gone)))
		}
	}
	for _, rans := range bySlot {
		for i, a := range rans {
			for _, b := range rans[i+1:] {
				from, to := max(a.From, b.From), min(a.To, b.To)
				if from < to && !h.lost(a.Host, from, to) && !h.lost(b.Host, from, to) {
					faults = append(faults, fmt.Errorf("slots: %s and %s both run from %v to %v", a, b, seconds(from), seconds(to)))
				}
			}
		}
	}
	return errors.Join(faults...)
}

func (r containerRun) String() string {
	return fmt.Sprintf("task %.12s of %s on %s", r.Task, r.Slot, r.Host)
}

func seconds(ns int64) time.Duration { return time.Duration(ns).Round(10 * time.Millisecond) }

// excused reports whether a host had a fault, or was recovering from one, at any time
// between two scans.
func (h history) excused(host string, from, to int64) bool {
	return slices.ContainsFunc(h.hostFaults, func(t hostFault) bool {
		return t.Host == host && !t.Heard && t.From <= to && from <= t.To+int64(settleTime)
	})
}

// lost reports whether a host was lost for the whole time, and for lossTime before.
func (h history) lost(host string, from, to int64) bool {
	return covered(h.hostFaults, func(t hostFault) bool { return t.Host == host && !t.Heard }, from-int64(lossTime), to)
}

// covered reports whether the matching touches, with settleTime after each, cover the
// time from from to to without a gap.
func covered(touches []hostFault, counts func(hostFault) bool, from, to int64) bool {
	mine := slices.DeleteFunc(slices.Clone(touches), func(t hostFault) bool { return !counts(t) })
	slices.SortFunc(mine, func(a, b hostFault) int { return cmp.Compare(a.From, b.From) })
	for _, t := range mine {
		if t.From <= from && from <= t.To+int64(settleTime) {
			from = t.To + int64(settleTime) + 1
		}
	}
	return from > to
}
