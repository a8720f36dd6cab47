package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/cli/lab/hosts"
	"github.com/skep-project/skep/cli/lab/keeper"
	"github.com/skep-project/skep/integration/internal/lab"
)

// A hostCommand is an action on hosts.
type hostCommand struct {
	hosts   int // number of host names
	maxArgs int // maximum number of further arguments
	run     func(l *faultyLab, ctx context.Context, hosts []*lab.Host, more []string) (string, error)
}

var hostCommands = map[string]hostCommand{
	"partition": {2, 1, (*faultyLab).partition},
	"loss":      {2, 1, (*faultyLab).loss},
	"isolate":   {1, 0, (*faultyLab).isolate},
	"heal":      {0, 0, (*faultyLab).heal},
	"daemon":    {1, 1, (*faultyLab).daemon},
}

// A faultyLab is the lab of the tests as the lab of a keeper.
type faultyLab struct {
	lab    *lab.Lab
	named  map[string]*lab.Host
	faults map[string]bool // descriptions of the cut connections
}

func (l *faultyLab) Open(ctx context.Context, config hosts.Config) (_ *hosts.Lab, err error) {
	if l.lab, err = lab.New(ctx, config); err != nil {
		return nil, err
	}
	if _, absent := os.Stat(filepath.Join(config.Bin, lab.DriverImage)); absent == nil { // the directory of a release has no driver
		if _, err := l.lab.StartStorage(ctx); err != nil {
			return l.lab.Lab, err
		}
	}
	return l.lab.Lab, l.lab.PushImages(ctx, "redis")
}

func (l *faultyLab) Host(name string) (*hosts.Host, error) {
	h, err := l.lab.Host(name)
	if err != nil {
		return nil, err
	}
	l.named[name] = h
	return h.Host, nil
}

func (l *faultyLab) Faults() []string { return slices.Sorted(maps.Keys(l.faults)) }

func (l *faultyLab) Close() error { return l.lab.Close() }

func (l *faultyLab) Execute(ctx context.Context, k *keeper.Keeper, request keeper.Request) (keeper.Reply, error) {
	verb, args := request.Verb, request.Args
	if verb == "image" {
		return keeper.Reply{Text: "the registry has " + strings.Join(args, " and ") + " now\n"}, l.lab.PushImages(ctx, args...)
	}
	d, ok := hostCommands[verb]
	if !ok {
		return keeper.Reply{}, fmt.Errorf("unknown command %q: %w", verb, errUsage)
	}
	if len(args) < d.hosts || len(args) > d.hosts+d.maxArgs {
		return keeper.Reply{}, fmt.Errorf("%s: want %d hosts: %w", verb, d.hosts, errUsage)
	}
	var named []*lab.Host
	for _, name := range args[:d.hosts] {
		if _, err := k.Host(name); err != nil {
			return keeper.Reply{}, err
		}
		named = append(named, l.named[name])
	}
	if d.hosts == 2 && named[0] == named[1] {
		return keeper.Reply{}, fmt.Errorf("%s: want two different hosts", verb)
	}
	text, err := d.run(l, ctx, named, args[d.hosts:])
	return keeper.Reply{Text: text}, err
}

func (l *faultyLab) partition(ctx context.Context, hosts []*lab.Host, more []string) (string, error) {
	a, b := hosts[0], hosts[1]
	way, fault := lab.Both, fmt.Sprintf("%s and %s receive no packets from each other", a.Name(), b.Name())
	switch strings.Join(more, " ") {
	case "":
	case "to":
		way, fault = lab.ToB, fmt.Sprintf("%s receives no packets from %s", b.Name(), a.Name())
	case "from":
		way, fault = lab.ToA, fmt.Sprintf("%s receives no packets from %s", a.Name(), b.Name())
	default:
		return "", fmt.Errorf("partition: want to or from, not %q", more[0])
	}
	if err := checkNotPaused(hosts...); err != nil {
		return "", err
	}
	if err := l.lab.Partition(ctx, a, b, way); err != nil {
		return "", err
	}
	l.faults[fault] = true
	return fault + "\n", nil
}

func (l *faultyLab) loss(ctx context.Context, hosts []*lab.Host, more []string) (string, error) {
	percent, err := strconv.Atoi(strings.TrimSuffix(strings.Join(more, ""), "%"))
	if err != nil || percent < 1 || percent > 100 {
		return "", fmt.Errorf("loss: want 1 to 100 percent")
	}
	if err := checkNotPaused(hosts...); err != nil {
		return "", err
	}
	fault := fmt.Sprintf("%d %% of packets between %s and %s are lost", percent, hosts[0].Name(), hosts[1].Name())
	if err := l.lab.Loss(ctx, hosts[0], hosts[1], lab.Both, percent); err != nil {
		return "", err
	}
	l.faults[fault] = true
	return fault + "\n", nil
}

func (l *faultyLab) isolate(ctx context.Context, hosts []*lab.Host, _ []string) (string, error) {
	if err := checkNotPaused(slices.Collect(maps.Values(l.named))...); err != nil {
		return "", err
	}
	if err := l.lab.Isolate(ctx, hosts[0]); err != nil {
		return "", err
	}
	fault := hosts[0].Name() + " exchanges no packets with other hosts"
	l.faults[fault] = true
	return fault + "\n", nil
}

func (l *faultyLab) heal(ctx context.Context, _ []*lab.Host, _ []string) (string, error) {
	if err := checkNotPaused(slices.Collect(maps.Values(l.named))...); err != nil {
		return "", err
	}
	clear(l.faults)
	return "all partitions and packet losses have ended\n", l.lab.Heal(ctx)
}

// checkNotPaused refuses network changes on a paused host, because the host makes them itself.
func checkNotPaused(hosts ...*lab.Host) error {
	for _, h := range hosts {
		if err := keeper.CheckNotPaused(h.Host); err != nil {
			return err
		}
	}
	return nil
}

func (l *faultyLab) daemon(ctx context.Context, hosts []*lab.Host, more []string) (string, error) {
	h := hosts[0]
	if err := checkNotPaused(h); err != nil {
		return "", err
	}
	switch strings.Join(more, " ") {
	case "kill":
		return "the daemon of " + h.Name() + " is killed; its containers continue\n", h.KillDaemon(ctx)
	case "stop":
		return "the daemon of " + h.Name() + " has stopped; its containers continue\n", h.StopDaemon(ctx)
	}
	return "", fmt.Errorf("daemon: want kill or stop")
}
