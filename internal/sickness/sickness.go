// Package sickness reads and describes the status of a node that sends heartbeats, but cannot observe, start or stop tasks.
//
// Package agent/worker finds such tasks, and package orchestrate decides which ones are replaced.
package sickness

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// StuckAfter is the time after which an unresponsive task is stuck.
const StuckAfter = time.Minute

// The causes.
const (
	Disk      = modelv1.UnresponsiveTask_CAUSE_DISK
	Runtime   = modelv1.UnresponsiveTask_CAUSE_RUNTIME
	Shim      = modelv1.UnresponsiveTask_CAUSE_SHIM
	Container = modelv1.UnresponsiveTask_CAUSE_CONTAINER
)

// OfTask returns what a node has reported about its unresponsive task, or nil.
func OfTask(s *modelv1.NodeStatus, task id.ID) *modelv1.UnresponsiveTask {
	all := s.GetUnresponsiveTasks()
	if i, found := slices.BinarySearchFunc(all, task, func(u *modelv1.UnresponsiveTask, task id.ID) int { return bytes.Compare(u.GetTask(), task[:]) }); found {
		return all[i]
	}
	return nil
}

// OfCondition returns the cause that a condition stands for, or 0.
func OfCondition(c *modelv1.NodeCondition) modelv1.UnresponsiveTask_Cause {
	switch c.GetType() {
	case modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_UNRESPONSIVE:
		return Disk
	case modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE:
		return Runtime
	}
	return 0
}

// OfNode returns the most basic cause for which a node is sick. It is 0 for a healthy node, and for one that is down.
func OfNode(s *modelv1.NodeStatus) (first modelv1.UnresponsiveTask_Cause) {
	if s.GetState() == modelv1.NodeState_NODE_STATE_DOWN {
		return 0
	}
	add := func(c modelv1.UnresponsiveTask_Cause) { first = min(cmp.Or(first, c), cmp.Or(c, first)) }
	for _, c := range s.GetConditions() {
		add(OfCondition(c))
	}
	for _, u := range s.GetUnresponsiveTasks() {
		add(u.GetCause())
	}
	return first
}

// Conditions returns the conditions of a node without the one that only follows from a hung disk.
func Conditions(s *modelv1.NodeStatus) []*modelv1.NodeCondition {
	return slices.DeleteFunc(slices.Clone(s.GetConditions()), func(c *modelv1.NodeCondition) bool {
		return c.GetType() == modelv1.NodeConditionType_NODE_CONDITION_TYPE_ASSIGNMENTS_BEHIND && OfNode(s) == Disk
	})
}

// A Description explains a cause to people.
type Description struct {
	// Name is one word, for metrics. Text is a clause without a subject: "has a disk that does not answer".
	Name, Text string
	// Repair is what an operator does on the host.
	Repair string
}

// Describe returns the description of a cause.
func Describe(c modelv1.UnresponsiveTask_Cause) Description {
	switch c {
	case Disk:
		return Description{"disk", "has a disk that does not answer", "look for disk errors with dmesg; repair the disk, or switch the host off"}
	case Runtime:
		return Description{"runtime", "has no container runtime",
			"read containerd/containerd.log in the state directory; if its database is damaged, delete containerd/root there and reboot"}
	case Shim:
		return Description{"shim", "has a container whose shim does not answer", "kill the process containerd-shim-runc-v2 with the id of the task, which ends the task"}
	}
	return Description{"container", "does not finish the start or the end of a container", "if that lasts, look for blocked processes with dmesg; repair their storage, or reboot the host"}
}

// TaskText describes an unresponsive task of the named node.
func TaskText(node string, u *modelv1.UnresponsiveTask) string {
	text := "its node " + node + " " + Describe(u.GetCause()).Text
	if u.GetProgramEnded() {
		return "its program has ended, and " + text
	}
	return text
}
