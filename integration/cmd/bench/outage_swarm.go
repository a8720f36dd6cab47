package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
)

// clientHost is the index of the host that the clients use. No fault ends it.
const clientHost = 2

// An outageSwarm is three managers with one replica of "web" each. This process answers in the network namespaces of the replicas.
type outageSwarm struct {
	*rival
	outside *lab.Host // has the clients of published ports
	routes  []route
	served  map[string]bool // by the file of a replica's namespace
	servers sync.WaitGroup
}

// withOutageSwarm creates a swarm, calls use, and removes the swarm.
func withOutageSwarm(ctx context.Context, env *environment, e *engine, use func(context.Context, *outageSwarm) error) error {
	if e == skep {
		encrypting := *skep
		encrypting.initFlags = ""
		e = &encrypting
	}
	r, err := newRival(ctx, env, e)
	if err != nil {
		return err
	}
	s := &outageSwarm{rival: r, served: map[string]bool{}}
	ctx, stop := context.WithCancel(ctx)
	for _, step := range []func(context.Context) error{s.boot, s.form, s.deploy, func(ctx context.Context) error { return use(ctx, s) }} {
		if err = step(ctx); err != nil {
			progress("  failed: %v", err)
			err = errors.Join(err, errors.New(s.Logs(2<<10)))
			break
		}
	}
	stop()
	s.servers.Wait()
	return errors.Join(err, s.Close())
}

func (s *outageSwarm) boot(ctx context.Context) (err error) {
	if s.outside, err = s.Lab.Host("outside"); err != nil {
		return err
	}
	if err := s.outside.Boot(ctx); err != nil {
		return err
	}
	var g errgroup.Group
	g.Go(func() error { return s.outside.AddIPv6(ctx) })
	for _, m := range s.Members {
		g.Go(func() error {
			if s.engine == docker {
				return s.startDaemon(ctx, m)
			}
			return s.startWithKeepalived(ctx, m)
		})
	}
	return g.Wait()
}

// deploy creates the services and the floating addresses, and sets the routes.
func (s *outageSwarm) deploy(ctx context.Context) error {
	_, noBalancer := os.Stat(s.Members[0].MachinePath("/proc/1/net/ip_vs")) // Docker has loaded the module, if there is one
	s.balances = s.engine != docker || noBalancer == nil
	entry, port, endpoint := s.Members[clientHost], fmt.Sprint(firstPort), "--endpoint-mode dnsrr"
	if s.balances {
		endpoint = "--publish " + port + ":" + requestPort
	}
	create := "service create -d --network app " + s.Mark()
	if err := s.do(ctx, "network create -d overlay app",
		fmt.Sprintf("%s --name web --mode global %s %s", create, endpoint, s.idleTask()),
		fmt.Sprintf("%s --name user --endpoint-mode dnsrr --constraint node.hostname==%s %s", create, entry.Name(), s.idleTask()),
	); err != nil {
		return err
	}
	inside, err := s.awaitNamespace(ctx, "user", entry)
	if err != nil {
		return err
	}
	outside := hostNamespace(s.outside)
	s.routes = []route{{byTasks, inside, "tasks.web", requestPort}}
	if s.balances {
		s.routes = append(s.routes, route{byName, inside, "web", requestPort}, route{byPort, outside, entry.Address().String(), port})
	}
	if s.engine == docker {
		return nil
	}
	for i, family := range families {
		s.routes = append(s.routes, route{byFloating + family, outside, s.floating()[i].String(), port},
			route{byKeepalived + family, outside, s.ofKeepalived()[i].String(), port})
	}
	return s.addFloatingAddresses(ctx)
}

func hostNamespace(h *lab.Host) string { return h.MachinePath("/proc/1/ns/net") }

// serve waits for a replica on each host, and answers in the new ones until ctx ends.
func (s *outageSwarm) serve(ctx context.Context) error {
	for i, m := range s.Members {
		namespace, err := s.awaitNamespace(ctx, "web", m)
		if err != nil {
			return err
		}
		if s.served[namespace] {
			continue
		}
		var l net.Listener
		if err := lab.Within(namespace, func() (err error) {
			l, err = new(net.ListenConfig).Listen(ctx, "tcp", ":"+requestPort)
			return err
		}); err != nil {
			return err
		}
		s.served[namespace] = true
		s.servers.Go(func() { answerAs(ctx, l, byte(i)) })
	}
	return nil
}

// awaitNamespace returns the file of the network namespace of a service's container on a host.
func (s *outageSwarm) awaitNamespace(ctx context.Context, service string, m *fleets.Member) (file string, err error) {
	err = poll(ctx, electionLimit, commandPause, func(context.Context) error {
		all := s.ProcessesOf(service)
		if i := slices.IndexFunc(all, m.Runs); i >= 0 {
			file = fmt.Sprintf("/proc/%d/ns/net", all[i].Pid)
		}
		return check(file != "", "%s has no container of %s", m.Name(), service)
	})
	return file, err
}
