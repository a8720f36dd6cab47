package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/network"
	"github.com/skep-project/skep/agent/network/dns"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A routerLoad is what a node's router has to know: services with equal numbers of tasks, all in one
// network and on other nodes.
type routerLoad struct {
	Dir             string // for the files of the router
	Services, Tasks int
	Changes         int // how many times a task changes
}

// routerTimes are the times from a new state until the kernel's rules and routes match it.
type routerTimes struct {
	First   time.Duration
	Changes []time.Duration
	// Attached contains the times that containers of this node waited for their networks.
	Attached []time.Duration
	// System is the kernel's share of the CPU time for the changes and containers.
	System float64
}

// containerAttached is the time that the start of a container waits for its networks.
const containerAttached = "a container connected"

// directory prepares only a directory.
func directory(_ context.Context, s scenario, o options, res *results) (*environment, error) {
	dir, err := os.MkdirTemp(o.dir, "bench")
	if err != nil {
		return nil, err
	}
	return &environment{scenario: s, book: res, dir: dir, cleanups: []func() error{func() error { return os.RemoveAll(dir) }}}, nil
}

// rules measures the router of one node in a large swarm.
func rules(ctx context.Context, env *environment) error {
	one, err := measureRouter(ctx, routerLoad{Dir: env.dir, Services: 1, Tasks: 1000, Changes: env.pace.ones})
	if err != nil {
		return err
	}
	all, err := measureRouter(ctx, routerLoad{Dir: env.dir, Services: env.replicas / 10, Tasks: env.replicas, Changes: env.pace.ones})
	if err != nil {
		return err
	}
	for i := range env.pace.ones {
		env.book.system = one.System
		env.record(containerAttached, "ms", cpu, millis(one.Attached[i]))
		env.record("one of 1000 backends changed", "ms", cpu, millis(one.Changes[i]))
		env.book.system = all.System
		env.record("one backend of all services changed", "ms", cpu, millis(all.Changes[i]))
	}
	env.record("first rules of all services", "ms", cpu, millis(all.First))
	return nil
}

// measureRouter runs a router in a process with its own network namespace and mounts. The kernel
// removes both with the process.
func measureRouter(ctx context.Context, load routerLoad) (t routerTimes, err error) {
	self, err := os.Executable()
	if err != nil {
		return t, err
	}
	work, err := json.Marshal(load)
	if err != nil {
		return t, err
	}
	ctx, stop := context.WithTimeout(ctx, 2*waitTimeout)
	defer stop()
	var faults bytes.Buffer
	cmd := exec.CommandContext(ctx, self, "router", string(work))
	cmd.Stderr = &faults
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Unshareflags: syscall.CLONE_NEWNS}
	out, err := cmd.Output()
	if err == nil && faults.Len() > 0 {
		err = errors.New("it has logged faults")
	}
	if err != nil {
		return t, fmt.Errorf("router with %d tasks: %w: %s", load.Tasks, err, faults.String())
	}
	return t, json.Unmarshal(out, &t)
}

// serveRouter measures a router in the network namespace of this process, and prints the times.
func serveRouter(work string) error {
	var load routerLoad
	if err := json.Unmarshal([]byte(work), &load); err != nil {
		return err
	}
	matches := make(chan struct{}, 1)
	m, err := network.New(network.Config{
		RunDir: load.Dir, Address: netip.MustParseAddr("10.99.0.1"), Log: slog.New(slog.NewTextHandler(os.Stderr, nil)),
		// The names contain the tasks that accept connections, and are sent after each change of the kernel.
		OnNames: func(dns.State) { wait.Notify(matches) },
	})
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var running sync.WaitGroup
	var runErr error
	running.Go(func() { runErr = m.Run(ctx) })
	state := load.state()
	apply := func(index int) time.Duration {
		began := time.Now()
		m.SetState(state, uint64(index)) //nolint:gosec // not negative
		<-matches
		return time.Since(began)
	}
	t := routerTimes{First: apply(1)}
	before, err := ownCPUTime()
	if err != nil {
		return err
	}
	for i := range load.Changes {
		state = toggled(state)
		t.Changes = append(t.Changes, apply(2+i))
	}
	state = withContainers(state, load.Changes)
	apply(2 + load.Changes)
	if t.Attached, err = attachContainers(ctx, m, state); err == nil {
		t.System, err = before.kernelShare()
	}
	stop()
	running.Wait()
	return errors.Join(err, runErr, json.NewEncoder(os.Stdout).Encode(t))
}

// withContainers returns the state with further tasks of the first service, which run on this node.
func withContainers(before *dispatchv1.NetworkState, count int) *dispatchv1.NetworkState {
	next := proto.CloneOf(before)
	last := netip.MustParseAddr("10.1.255.0")
	for range count {
		last = last.Next()
		next.Tasks = append(next.Tasks, &dispatchv1.NetworkTask{
			Task: id.New().Bytes(), Service: next.GetServices()[0].GetId(), Node: next.GetDataPath().GetNumber(), CreatedIndex: 1,
			Attachments: []*modelv1.Attachment{{Network: next.GetNetworks()[0].GetId(), Address: last.AsSlice()}},
		})
	}
	return next
}

// attachContainers connects the containers of this node, one after the other.
func attachContainers(ctx context.Context, m *network.Manager, state *dispatchv1.NetworkState) (took []time.Duration, err error) {
	for _, t := range state.GetTasks() {
		if t.GetNode() != state.GetDataPath().GetNumber() {
			continue
		}
		task, err := id.FromBytes(t.GetTask())
		if err != nil {
			return nil, err
		}
		began := time.Now()
		if _, err := m.Attach(ctx, task, t.GetCreatedIndex(), nil); err != nil {
			return nil, err
		}
		took = append(took, time.Since(began))
	}
	return took, nil
}

// toggled returns the state after the first task has become ready or not. Like the states of a session, it
// shares the other messages with the one before.
func toggled(before *dispatchv1.NetworkState) *dispatchv1.NetworkState {
	first := proto.CloneOf(before.GetTasks()[0])
	first.Ready = !first.GetReady()
	return &dispatchv1.NetworkState{
		DataPath: before.GetDataPath(), Peers: before.GetPeers(), Networks: before.GetNetworks(), Services: before.GetServices(),
		Tasks: append([]*dispatchv1.NetworkTask{first}, before.GetTasks()[1:]...),
	}
}

// state returns the state that a manager sends to the node with number 1.
func (l routerLoad) state() *dispatchv1.NetworkState {
	const nodes = 50
	n := &dispatchv1.Network{Id: id.New().Bytes(), Name: "bench", Subnets: []string{"10.1.0.0/16"}}
	s := &dispatchv1.NetworkState{
		DataPath: &dispatchv1.DataPath{Number: 1, Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF},
		Networks: []*dispatchv1.Network{n},
	}
	last := netip.MustParseAddr("10.1.0.1")
	attach := func() []*modelv1.Attachment {
		last = last.Next()
		return []*modelv1.Attachment{{Network: n.GetId(), Address: last.AsSlice()}}
	}
	for i := range nodes {
		s.Peers = append(s.Peers, &dispatchv1.NetworkPeer{Number: uint32(2 + i), Address: fmt.Sprintf("10.99.0.%d", 2+i)}) //nolint:gosec // there are few
	}
	for i := range l.Services {
		s.Services = append(s.Services, &dispatchv1.NetworkService{
			Id: id.New().Bytes(), Name: fmt.Sprintf("service%d", i), VirtualAddresses: attach(),
			Memberships: []*modelv1.NetworkMembership{{Network: n.GetId()}},
		})
	}
	for i := range l.Tasks {
		s.Tasks = append(s.Tasks, &dispatchv1.NetworkTask{
			Task: id.New().Bytes(), Service: s.Services[i%l.Services].GetId(), Node: uint32(2 + i%nodes), //nolint:gosec // there are few
			Ready: true, CreatedIndex: 1, Attachments: attach(),
		})
	}
	return s
}

// cpuUse is the CPU time of this process.
type cpuUse struct{ user, system time.Duration }

func ownCPUTime() (u cpuUse, err error) {
	var r syscall.Rusage
	err = syscall.Getrusage(syscall.RUSAGE_SELF, &r)
	return cpuUse{time.Duration(r.Utime.Nano()), time.Duration(r.Stime.Nano())}, err
}

// kernelShare returns the kernel's part of the CPU time since u.
func (u cpuUse) kernelShare() (float64, error) {
	now, err := ownCPUTime()
	system := now.system - u.system
	return float64(system) / float64(system+now.user-u.user), err
}
