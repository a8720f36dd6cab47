package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/internal/meter"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A routedNode is a light agent with a router of its own, in the kernel. Its host is a network namespace.
type routedNode struct {
	*network.Manager
	host *os.File
}

// nodes measures how fast changes of a network take effect on many nodes. They need no published port: the managers
// would publish it on this machine.
func nodes(ctx context.Context, env *environment) error {
	routers, stop, err := env.startRouters(ctx)
	if err != nil {
		return err
	}
	return errors.Join(env.measureNodes(ctx, routers), stop())
}

// startRouters gives each agent a router. The caller must call stop, which removes them.
func (env *environment) startRouters(ctx context.Context) (all []routedNode, stop func() error, err error) {
	run, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	stop = func() error {
		cancel()
		running.Wait()
		var errs []error
		for _, r := range all {
			errs = append(errs, r.Remove(context.WithoutCancel(ctx)), r.host.Close())
		}
		return errors.Join(errs...)
	}
	for i, m := range env.fleet.members {
		address := netip.AddrFrom4([4]byte{10, 99, byte(i >> 8), byte(i)})
		host, err := newHost()
		if err != nil {
			return nil, nil, errors.Join(err, stop())
		}
		r, err := network.New(network.Config{
			RunDir: filepath.Join(env.dir, fmt.Sprint("router", i)), Address: address, HostNamespace: fmt.Sprintf("/proc/self/fd/%d", host.Fd()),
			Log: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
		})
		if err != nil {
			return nil, nil, errors.Join(err, host.Close(), stop())
		}
		all = append(all, routedNode{r, host})
		m.worker.connect(r)
		running.Go(func() { _ = r.Run(run) }) // it returns an error only for a faulty configuration
	}
	return all, stop, nil
}

// currentNamespace refers to the network namespace of the calling thread.
const currentNamespace = "/proc/thread-self/ns/net"

// newHost returns a new network namespace.
func newHost() (host *os.File, err error) {
	runtime.LockOSThread()
	home, err := os.Open(currentNamespace)
	if err != nil {
		runtime.UnlockOSThread()
		return nil, fmt.Errorf("create a host: %w", err)
	}
	defer home.Close()
	if err = unix.Unshare(unix.CLONE_NEWNET); err == nil {
		host, err = os.Open(currentNamespace)
	}
	if err = errors.Join(err, unix.Setns(int(home.Fd()), unix.CLONE_NEWNET)); err != nil { // the thread stays locked
		return nil, fmt.Errorf("create a host: %w", err)
	}
	runtime.UnlockOSThread()
	return host, nil
}

// measureNodes adds tasks to a service with a virtual address, one after the other. Each one changes the routes of all
// nodes when it gets its address, and their load balancers when it runs.
func (env *environment) measureNodes(ctx context.Context, routers []routedNode) error {
	if err := env.turnOffEncryption(ctx); err != nil {
		return err
	}
	created, err := env.swarm.control().CreateNetwork(ctx, &controlv1.CreateNetworkRequest{RequestId: conn.RequestID(), Spec: &modelv1.NetworkSpec{Name: "bench"}})
	if err != nil {
		return err
	}
	everywhere := spec("everywhere", 0)
	everywhere.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
	began := time.Now()
	if err := env.createIn(ctx, created.GetId(), everywhere); err != nil {
		return err
	}
	if _, err := env.until(ctx, everywhere.GetName(), began, func(v *controlv1.ServiceView) bool { return v.GetRunning() == uint64(env.agents) }); err != nil { //nolint:gosec // not negative
		return err
	}
	if err := env.createIn(ctx, created.GetId(), spec("growing", 1)); err != nil {
		return err
	}
	if !wait.Sleep(ctx, firstRules) {
		return context.Cause(ctx)
	}
	for i := range env.pace.ones {
		before := readRouters(routers)
		err := updateAt(ctx, env.swarm.control(), "growing", func(v *controlv1.ServiceView) { v.GetService().Spec = spec("growing", i+2) }, false)
		if err != nil {
			return err
		}
		if !wait.Sleep(ctx, updateTime) { // the readings would take CPU time from the nodes
			return context.Cause(ctx)
		}
		took, err := awaitRouters(ctx, before, func() []meter.Histogram { return readRouters(routers) })
		if err != nil {
			return err
		}
		env.record(effectEverywhere, "ms", cpu, millis(took))
	}
	return checkRouters(ctx, routers)
}

// checkRouters compares the kernel's objects of each node with its last state. No link connects the hosts, so each one
// also reports that the others are silent.
func checkRouters(ctx context.Context, routers []routedNode) error {
	for i, r := range routers {
		resp, err := r.Check(ctx, &localv1.CheckNetworkRequest{})
		if err != nil {
			return fmt.Errorf("network of node %d: %w", i, err)
		}
		if faults := slices.DeleteFunc(resp.GetFaults(), isSilence); len(faults) > 0 {
			return fmt.Errorf("network of node %d: faults %q", i, faults)
		}
	}
	return nil
}

func isSilence(fault string) bool {
	return strings.HasSuffix(fault, "new connections to services avoid it")
}

// firstRules is longer than all nodes take for their first rules.
const firstRules = 10 * time.Second

// turnOffEncryption lets the nodes exchange packets without WireGuard, for which the agents have no private keys.
func (env *environment) turnOffEncryption(ctx context.Context) error {
	resp, err := env.swarm.control().GetCluster(ctx, &controlv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	c := resp.GetCluster()
	c.Spec.Networks = &modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF}
	_, err = env.swarm.control().UpdateCluster(ctx, &controlv1.UpdateClusterRequest{RequestId: conn.RequestID(), Version: c.GetMeta().GetVersion(), Spec: c.GetSpec()})
	return err
}

// createIn creates a service in a network.
func (env *environment) createIn(ctx context.Context, network []byte, v *modelv1.ServiceSpec) error {
	t := template("")
	t.Networks = []*modelv1.NetworkMembership{{Network: network}}
	_, err := env.swarm.control().CreateService(ctx, &controlv1.CreateServiceRequest{RequestId: conn.RequestID(), Spec: v, Template: t})
	return err
}

// readRouters returns the times from the change on the managers until the kernel has used it, for each node.
func readRouters(all []routedNode) (times []meter.Histogram) {
	for _, r := range all {
		times = append(times, r.Stats().CommittedUpdates)
	}
	return times
}

// awaitRouters waits until each node has made a change since the reading before, and returns the time of the slowest one.
func awaitRouters(ctx context.Context, before []meter.Histogram, read func() []meter.Histogram) (slowest time.Duration, err error) {
	err = promptly(ctx, "every node to change its rules", func() (changed bool) {
		slowest, changed = slowestRouter(before, read())
		return changed || !wait.Sleep(ctx, updateTime)
	})
	return slowest, errors.Join(err, context.Cause(ctx))
}

// slowestRouter returns the mean time of a change between two readings on the slowest node. changed is false if a node has
// made none.
func slowestRouter(before, after []meter.Histogram) (slowest time.Duration, changed bool) {
	for i := range after {
		changes := after[i].Count - before[i].Count
		if changes == 0 {
			return 0, false
		}
		slowest = max(slowest, time.Duration((after[i].Sum-before[i].Sum)/float64(changes)*float64(time.Second)))
	}
	return slowest, true
}
