// Package logline merges, searches and formats the lines of container logs, so that agents, managers and the web page agree on
// them.
//
// Package agent/logs writes and reads the files.
package logline

import (
	"cmp"
	"container/heap"

	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// A Source returns the lines of one or more logs, ordered by time.
type Source interface {
	// Next returns the next line, or nil without a new line.
	Next() (*localv1.LogLine, error)
}

// Merge calls emit for the lines of all sources in the order of their times, until no source has
// another line. The parts of a long line stay together. Merge holds one line of each source.
func Merge(sources []Source, emit func(*localv1.LogLine) error) error {
	q := &sourceQueue{}
	for i, s := range sources {
		next, err := s.Next()
		if err != nil {
			return err
		}
		if next != nil {
			*q = append(*q, &queuedSource{Source: s, number: i, next: next})
		}
	}
	heap.Init(q)
	for q.Len() > 0 {
		if err := (*q)[0].emitLine(emit); err != nil {
			return err
		}
		if (*q)[0].next == nil {
			heap.Pop(q)
		} else {
			heap.Fix(q, 0)
		}
	}
	return nil
}

// A queuedSource is a source with its next line.
type queuedSource struct {
	Source
	number int
	next   *localv1.LogLine
}

// emitLine emits the next line with all its parts.
func (s *queuedSource) emitLine(emit func(*localv1.LogLine) error) error {
	for partial := true; partial && s.next != nil; {
		partial = s.next.GetPartial()
		err := emit(s.next)
		if err == nil {
			s.next, err = s.Next()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// A sourceQueue implements heap.Interface. The first source has the oldest line.
type sourceQueue []*queuedSource

func (q sourceQueue) Len() int { return len(q) }

func (q sourceQueue) Less(i, j int) bool {
	return cmp.Or(cmp.Compare(q[i].next.GetTime(), q[j].next.GetTime()), cmp.Compare(q[i].number, q[j].number)) < 0
}

func (q sourceQueue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }

// Push implements heap.Interface. Merge adds no sources later.
func (q *sourceQueue) Push(x any) { *q = append(*q, x.(*queuedSource)) }

// Pop implements heap.Interface.
func (q *sourceQueue) Pop() any {
	last := len(*q) - 1
	s := (*q)[last]
	(*q)[last] = nil
	*q = (*q)[:last]
	return s
}
