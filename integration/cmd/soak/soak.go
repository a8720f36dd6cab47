package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc"

	"github.com/skep-project/skep/integration/internal/cluster"
)

// diskBytes is the size of each host's disk. It holds two log segments of 64 MiB,
// containerd's images, and the free space that a manager requires.
const diskBytes = 1 << 30

// logDiskBytes is the size of each host's disk for the logs of containers.
const logDiskBytes = 256 << 20

// soak makes faults on a fleet and returns the recorded history, even after an error.
func soak(ctx context.Context, c config) (h history, err error) {
	f, err := cluster.New(ctx, cluster.Config{
		Ctl: c.ctl, Managers: c.managers, Workers: c.workers, DiskBytes: diskBytes, LogDiskBytes: logDiskBytes,
		Init: "--default-network host", Daemon: metricsFlags,
	})
	if err != nil {
		return h, err
	}
	defer func() { err = errors.Join(err, keepLogs(f, c.dir), f.Close()) }()
	n := &nemesis{Fleet: f, rng: rand.New(rand.NewPCG(c.seed, 0)), waitRecovered: func(ctx context.Context) error { return waitRecovered(ctx, f) }}
	if n.monitor, err = startMonitor(ctx, f, c.prometheus); err != nil {
		return h, fmt.Errorf("start Prometheus: %w", err)
	}
	if n.spare, err = addSpareHost(f); err != nil {
		return h, err
	}
	for name, replicas := range services {
		how := fmt.Sprintf("--replicas %d", replicas)
		if replicas == 0 {
			how = "--mode global"
		}
		create := f.Create
		if name == webService {
			create = f.CreateWeb
		}
		if err := create(ctx, name, how); err != nil {
			return h, err
		}
	}
	if n.record, err = record(filepath.Join(c.dir, "history.jsonl")); err != nil {
		return h, err
	}
	err = runFaults(ctx, c, n)
	h, closed := n.record.close()
	return h, errors.Join(err, closed, checkLogs(f))
}

// runFaults runs the clients, the watcher and the nemesis, and finally reads every register
// once more.
func runFaults(ctx context.Context, c config, n *nemesis) error {
	f, r := n.Fleet, n.record
	users := &clients{fleet: f, record: r}
	var all sync.WaitGroup
	run, stop := context.WithCancel(ctx)
	all.Go(func() { users.run(run, c.clients*c.managers, c.seed) })
	all.Go(func() { (&watcher{fleet: f, record: r}).run(run) })
	all.Go(func() { (&webClient{fleet: f, record: r}).run(run) })
	span, end := context.WithTimeout(ctx, c.span)
	err := n.run(span, filterFaults(allFaults(), c.only), c.once)
	end()
	if err == nil && ctx.Err() == nil {
		err = n.waitRecovered(ctx)
	}
	if err == nil && ctx.Err() == nil {
		err = users.finalReads(ctx)
	}
	stop()
	all.Wait()
	return err
}

// filterFaults returns the faults whose name contains one of the given texts, separated by commas, and
// all faults if there is no text.
func filterFaults(faults []fault, texts string) []fault {
	all := strings.FieldsFunc(texts, func(r rune) bool { return r == ',' })
	return slices.DeleteFunc(faults, func(f fault) bool {
		return len(all) > 0 && !slices.ContainsFunc(all, func(text string) bool { return strings.Contains(f.name, text) })
	})
}

// finalReads reads the registers in use at every manager. Every acknowledged write must be
// there.
func (c *clients) finalReads(ctx context.Context) error {
	for i, m := range c.fleet.Managers() {
		one := &client{clients: c, number: 1000 + i, conns: map[*cluster.Member]*grpc.ClientConn{}}
		for n := range keysPerEpoch {
			for epoch := c.epoch(); epoch >= max(0, c.epoch()-1); epoch-- {
				node, label := c.key(n, epoch)
				o, ok := one.read(ctx, m, node, label)
				if !ok {
					return fmt.Errorf("the final read of %s at %s failed", o.Key, m.Name())
				}
				c.record.put(line{Op: &o})
			}
		}
		one.closeConns()
	}
	return nil
}

// keepLogs writes the daemons' logs beside the history. It does so after every run, because the history is checked only later.
func keepLogs(f *cluster.Fleet, dir string) error {
	all := []error{os.MkdirAll(dir, 0o755)}
	for _, h := range f.Lab.Hosts() {
		if log := h.LogTail(8 << 20); log != "" {
			all = append(all, os.WriteFile(filepath.Join(dir, h.Name()+".log"), []byte(log), 0o644))
		}
	}
	return errors.Join(all...)
}
