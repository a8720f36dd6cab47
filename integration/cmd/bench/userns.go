package main

import (
	"context"
	"errors"

	"github.com/prometheus/procfs"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	startCPU           = "machine's CPU a start, --userns "
	privateAgainstHost = "private against host"
)

// userNamespaces starts real containers with and without user namespaces, in turns.
// It counts the CPU time of the whole machine, because containerd, its shims and runc do most of the work.
func userNamespaces(ctx context.Context, env *environment) error {
	cc, err := env.hosts.Members[0].Dial()
	if err != nil {
		return err
	}
	defer cc.Close()
	const rounds = 3
	c, seconds := controlv1.NewControlClient(cc), map[string]float64{}
	for round := range rounds + 1 {
		for _, mode := range []string{"host", "private"} {
			used, err := startWithUsers(ctx, c, mode, env.replicas)
			if err != nil {
				return errors.Join(err, errors.New(env.hosts.Logs(4<<10)))
			}
			if round > 0 { // the first one pulls the image
				seconds[mode] += used
			}
		}
	}
	for _, mode := range []string{"host", "private"} {
		env.record(startCPU+mode, "ms", plain, 1000*seconds[mode]/float64(rounds*env.replicas))
	}
	env.record(privateAgainstHost, "×", plain, seconds["private"]/seconds["host"])
	return nil
}

// startWithUsers returns the CPU time in seconds until n containers with a network run. It then removes them.
func startWithUsers(ctx context.Context, c controlv1.ControlClient, mode string, n int) (float64, error) {
	req := sleepers(mode, n)
	req.Networks, req.Template.Container.Userns = []*controlv1.NetworkRef{{Ref: clusterspec.IsolatedNetwork}}, containerspec.UsernsModes[mode]
	before, beforeErr := machineSeconds()
	_, err := createAndAwait(ctx, c, req, n)
	after, afterErr := machineSeconds()
	return after - before, errors.Join(beforeErr, err, afterErr, removeLastService(ctx, c, mode))
}

// machineSeconds returns the time that all CPUs have worked since the boot.
func machineSeconds() (float64, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return 0, err
	}
	stat, err := proc.Stat()
	t := stat.CPUTotal
	return t.User + t.Nice + t.System + t.IRQ + t.SoftIRQ, err
}
