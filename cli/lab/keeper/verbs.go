package keeper

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/lab/hosts"
)

func (k *Keeper) execute(ctx context.Context, request Request) (Reply, error) {
	var verb func(context.Context, *hosts.Host) (Reply, error)
	switch request.Verb {
	case verbAdd:
		return Reply{}, k.add(ctx, request.Args, request.Managers)
	case VerbList:
		return k.list(ctx), nil
	case VerbFind:
		verb = k.find
	case VerbEnter:
		verb = enter
	case VerbKill:
		verb = kill
	case VerbStart:
		verb = k.start
	case VerbPause:
		verb = pause
	case VerbResume:
		verb = resume
	default:
		return k.extension.Execute(ctx, k, request)
	}
	h, err := k.Host(strings.Join(request.Args, " "))
	if err != nil {
		return Reply{}, err
	}
	return verb(ctx, h)
}

// Host returns a host by its name.
func (k *Keeper) Host(name string) (*hosts.Host, error) {
	var names []string
	for _, h := range k.lab.Hosts() {
		if h.Name() == name {
			return h, nil
		}
		names = append(names, h.Name())
	}
	return nil, fmt.Errorf("no host %q: the lab has %s", name, strings.Join(names, ", "))
}

// add creates hosts and starts their daemons. With managers, it makes them a swarm.
func (k *Keeper) add(ctx context.Context, names []string, managers int) error {
	have := k.lab.Hosts()
	if i := slices.IndexFunc(have, func(h *hosts.Host) bool { return slices.Contains(names, h.Name()) }); i >= 0 {
		return iostreams.WithHint(fmt.Errorf("host %s exists already", have[i].Name()), `"ctl lab start `+have[i].Name()+`" switches it on`)
	}
	if len(have)+len(names) > MaxHosts {
		return fmt.Errorf("the lab has %d hosts, and can have at most %d", len(have), MaxHosts)
	}
	for _, name := range names {
		h, err := k.extension.Host(name)
		if err != nil {
			return err
		}
		if err := shareRuntime(k.runtime, h); err != nil {
			return err
		}
		if err := k.switchOn(ctx, h); err != nil {
			return err
		}
	}
	added := k.lab.Hosts()[len(have):]
	for _, h := range added {
		if err := awaitDaemon(ctx, h); err != nil {
			return err
		}
	}
	if managers == 0 {
		return nil
	}
	return formSwarm(ctx, added, managers)
}

func (k *Keeper) list(ctx context.Context) Reply {
	all := k.lab.Hosts()
	states := make([]HostState, len(all))
	var asking sync.WaitGroup
	for i, h := range all {
		states[i] = k.stateOf(h)
		if h.DaemonRuns() && !h.Paused() {
			asking.Go(func() { states[i].Swarm = swarmStateOf(ctx, h) })
		}
	}
	asking.Wait()
	return Reply{Hosts: states, Warnings: k.allWarnings()}
}

func (k *Keeper) find(_ context.Context, h *hosts.Host) (Reply, error) {
	return Reply{Hosts: []HostState{k.stateOf(h)}}, nil
}

func (k *Keeper) stateOf(h *hosts.Host) HostState {
	s := HostState{Name: h.Name(), Address: h.Address(), Gateway: k.lab.Gateway(), Power: "on", Daemon: "runs", Log: h.DaemonLog()}
	if h.Paused() {
		s.Power = "paused"
	}
	if !h.DaemonRuns() {
		s.Daemon = "stopped"
	}
	if !h.Up() {
		s.Power, s.Daemon = "off", ""
	}
	return s
}

// CheckNotPaused returns an error for a paused host, on which a command would wait without end.
func CheckNotPaused(h *hosts.Host) error {
	if h.Paused() {
		return iostreams.WithHint(fmt.Errorf("%s is paused", h.Name()), `"ctl lab resume `+h.Name()+`" continues it`)
	}
	return nil
}

func checkRuns(h *hosts.Host) error {
	if !h.Up() {
		return iostreams.WithHint(fmt.Errorf("%s is off", h.Name()), `"ctl lab start `+h.Name()+`" switches it on`)
	}
	return CheckNotPaused(h)
}

func enter(_ context.Context, h *hosts.Host) (Reply, error) {
	if err := checkRuns(h); err != nil {
		return Reply{}, err
	}
	command, environment, err := h.EnterCommand()
	return Reply{Command: command, Environment: environment}, err
}

func kill(_ context.Context, h *hosts.Host) (Reply, error) {
	if !h.Up() {
		return Reply{}, fmt.Errorf("%s is already off", h.Name())
	}
	return Reply{Text: h.Name() + " is off"}, h.Kill()
}

func (k *Keeper) start(ctx context.Context, h *hosts.Host) (Reply, error) {
	if err := CheckNotPaused(h); err != nil {
		return Reply{}, err
	}
	if h.DaemonRuns() {
		return Reply{}, fmt.Errorf("%s is already on", h.Name())
	}
	if err := k.switchOn(ctx, h); err != nil {
		return Reply{}, err
	}
	return Reply{Text: h.Name() + " is on, and its daemon runs"}, awaitDaemon(ctx, h)
}

func pause(_ context.Context, h *hosts.Host) (Reply, error) {
	if err := checkRuns(h); err != nil {
		return Reply{}, err
	}
	return Reply{Text: h.Name() + " is paused"}, h.Pause()
}

func resume(_ context.Context, h *hosts.Host) (Reply, error) {
	if !h.Paused() {
		return Reply{}, fmt.Errorf("%s is not paused", h.Name())
	}
	return Reply{Text: h.Name() + " continues"}, h.Resume()
}
