package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-project/skep/integration/internal/cluster"
)

// trialPrefix begins the name of each service that exists only during a trial.
const trialPrefix = "trial-"

// A webTarget is a web service that gets requests at a published port.
type webTarget struct {
	name string
	port uint16
	// flags are those of "ctl service create". {host} stands for the name of the victim.
	flags string
}

// The services of trials. Each has one replica.
var (
	loneService      = webTarget{trialPrefix + "lone", 8081, ""}
	dataService      = webTarget{trialPrefix + "data", 8082, "--mount source=data-{host},target=/srv"}
	exclusiveService = webTarget{trialPrefix + "exclusive", 8083, "--exclusive"}
	boundService     = webTarget{trialPrefix + "bound", 8084, "--constraint node.hostname=={host}"}
)

// allServices returns the names of the permanent services and of the staged ones.
func allServices(staged ...webTarget) []string {
	names := slices.Sorted(maps.Keys(services))
	for _, s := range staged {
		names = append(names, s.name)
	}
	return names
}

// servicesWithoutNetwork returns the permanent services whose tasks do not need other nodes.
func servicesWithoutNetwork() []string {
	return slices.DeleteFunc(allServices(), func(name string) bool { return name == webService })
}

// stage creates services on a host, and waits until they answer through every host. It pauses the other nodes for that time,
// because a constraint would also keep the tasks on the host.
func (n *nemesis) stage(ctx context.Context, host *cluster.Member, staged []webTarget) (err error) {
	if len(staged) == 0 {
		return nil
	}
	setOthers := func(availability string) error {
		return each(n.Others(host), func(m *cluster.Member) error {
			return n.ctl(ctx, "node update --availability "+availability+" "+m.Name())
		})
	}
	defer func() { err = errors.Join(err, setOthers("active")) }()
	if err := setOthers("pause"); err != nil {
		return err
	}
	for _, s := range staged {
		if err := n.CreateLoggingWeb(ctx, s.name, webService, s.port, strings.ReplaceAll(s.flags, "{host}", host.Name())); err != nil {
			return err
		}
	}
	return cluster.Until(ctx, recoveryTimeout, func(ctx context.Context) error {
		for _, s := range staged {
			if err := each(n.Members, func(m *cluster.Member) error { return m.RequestAt(ctx, s.port) }); err != nil {
				return err
			}
			if running := n.ProcessesOf(s.name); len(running) != 1 || !host.Runs(running[0]) {
				return fmt.Errorf("the containers of %s are %v, want one on %s", s.name, running, host.Name())
			}
		}
		return nil
	})
}

// unstage removes the services of stage, and waits until their containers have ended.
func (n *nemesis) unstage(ctx context.Context, staged []webTarget) error {
	for _, s := range staged {
		if err := n.ctl(ctx, "service rm "+s.name); err != nil {
			return err
		}
	}
	return cluster.Until(ctx, recoveryTimeout, func(context.Context) error {
		for _, p := range n.Processes() {
			if strings.HasPrefix(p.Service, trialPrefix) {
				return fmt.Errorf("a container of the removed service %s still runs on %s", p.Service, p.Host)
			}
		}
		return nil
	})
}
