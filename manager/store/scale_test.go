package store

import (
	"fmt"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// storeSize is the size of the store during a benchmark.
type storeSize struct{ tasks, nodes, services, watchers uint64 }

// newStore returns a store of this size. Tasks are spread over services and nodes, and each
// watch selects a node of its own.
func (ss storeSize) newStore(b *testing.B) *Store {
	s := New()
	var units []*logv1.Unit
	for i := range ss.nodes {
		units = append(units, unit(opNode(num(i+1))))
	}
	for i := range ss.services {
		units = append(units, unit(opService(num(i+1), fmt.Sprint("s", i)), opRevision(num(i+1), 1)))
	}
	for i := range ss.tasks {
		units = append(units, unit(opTask(num(1<<30+i), num(i%ss.services+1), num(i%ss.nodes+1), i/ss.services+1)))
	}
	for _, err := range s.ApplyProto(1, 1, []*logv1.Transaction{transaction(units...)}) {
		if err != nil {
			b.Fatal(err)
		}
	}
	for i := range ss.watchers {
		w := s.Watch(KeyAssignmentsOfNode(num(1<<40 + i)))
		b.Cleanup(w.Close)
	}
	return s
}

// BenchmarkScale measures single operations while the number of one kind of object grows
// and the others stay at their middle value. docs/dev/performance.md has the results.
func BenchmarkScale(b *testing.B) {
	middle := storeSize{tasks: 10_000, nodes: 100, services: 10, watchers: 100}
	for _, size := range []struct {
		of    string
		sizes []uint64
		set   func(*storeSize, uint64)
	}{
		{"tasks", []uint64{1000, 10_000, 100_000}, func(ss *storeSize, n uint64) { ss.tasks = n }},
		{"nodes", []uint64{100, 1000, 10_000}, func(ss *storeSize, n uint64) { ss.nodes = n }},
		{"services", []uint64{10, 100, 1000}, func(ss *storeSize, n uint64) { ss.services = n }},
		{"watchers", []uint64{100, 1000, 10_000}, func(ss *storeSize, n uint64) { ss.watchers = n }},
	} {
		for _, n := range size.sizes {
			ss := middle
			size.set(&ss, n)
			for what, op := range scaleOperations {
				b.Run(fmt.Sprintf("%s/%s=%d", what, size.of, n), func(b *testing.B) {
					s := ss.newStore(b)
					index := uint64(1)
					runtime.GC()
					b.ReportAllocs()
					before := cpuTime(b)
					for i := uint64(0); b.Loop(); i++ {
						index++
						op(b, s, ss, index, i)
					}
					b.ReportMetric(float64((cpuTime(b)-before).Nanoseconds())/float64(b.N), "cpu-ns/op")
				})
			}
		}
	}
}

// cpuTime returns the CPU time that this process has used.
func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// scaleOperations contains the operations by name. i is different for each run.
var scaleOperations = map[string]func(b *testing.B, s *Store, c storeSize, index, i uint64){
	"report": func(b *testing.B, s *Store, c storeSize, index, i uint64) {
		n := i % c.tasks
		state := taskstate.Accepted + modelv1.TaskState(i/c.tasks%3)                                                        //nolint:gosec // below 3
		do(b, s, index, opReport(num(1<<30+n), num(n%c.nodes+1), &modelv1.TaskStatus{State: state, AgentAt: int64(index)})) //nolint:gosec // small
	},
	"create-task": func(b *testing.B, s *Store, c storeSize, index, i uint64) {
		do(b, s, index, opTask(num(1<<35+i), num(1), num(i%c.nodes+1), 1<<20+i))
	},
	"create-service": func(b *testing.B, s *Store, _ storeSize, index, i uint64) {
		do(b, s, index, opService(num(1<<35+i), fmt.Sprint("x", i)), opRevision(num(1<<35+i), 1))
	},
	"tasks-of-node": func(b *testing.B, s *Store, c storeSize, _, i uint64) {
		for range s.Snapshot().TasksByNode(num(i%c.nodes + 1)) {
		}
	},
}

func do(b *testing.B, s *Store, index uint64, ops ...*logv1.Operation) {
	if err := s.ApplyProto(index, 1, []*logv1.Transaction{transaction(unit(ops...))})[0]; err != nil {
		b.Fatal(err)
	}
}
