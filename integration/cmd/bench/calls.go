package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/wait"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// clients is the number of concurrent clients.
const clients = 64

// api measures the creation of services without tasks by clients that use all managers.
func api(ctx context.Context, env *environment) error {
	before, err := env.swarm.mark()
	if err != nil {
		return err
	}
	n, took, err := during(ctx, clients, env.pace.ask, func(ctx context.Context, client, i int) error {
		p := env.swarm.managers[client%len(env.swarm.managers)]
		_, err := createAt(ctx, controlv1.NewControlClient(p.conn), spec(fmt.Sprintf("api-%d-%d", client, i), 0))
		return err
	})
	if err != nil {
		return err
	}
	err = env.used(before, n, "service")
	env.record("services created", perSecond, rate, float64(n)/took.Seconds())
	return err
}

// during lets the given number of clients make calls without pauses, and returns the
// number of calls.
func during(ctx context.Context, clients int, period time.Duration, call func(ctx context.Context, client, i int) error) (int, time.Duration, error) {
	g, ctx := errgroup.WithContext(ctx)
	var n atomic.Int64
	began := time.Now()
	for c := range clients {
		g.Go(func() error {
			for i := 0; time.Since(began) < period; i++ {
				if err := call(ctx, c, i); err != nil {
					return err
				}
				n.Add(1)
			}
			return nil
		})
	}
	err := g.Wait()
	return int(n.Load()), time.Since(began), err
}

// joining measures how agents join and open their sessions.
func joining(ctx context.Context, env *environment) error {
	before, err := env.swarm.mark()
	if err != nil {
		return err
	}
	began := time.Now()
	if err := env.startAgents(ctx); err != nil {
		return err
	}
	took := time.Since(began)
	err = env.used(before, env.agents, "join")
	env.record("all ready", "s", cpu, took.Seconds())
	return err
}

// joinManagers adds two managers to a swarm of one, one after the other.
func joinManagers(ctx context.Context, env *environment) error {
	var all time.Duration
	for _, which := range []string{"second", "third"} {
		_, took, err := env.swarm.add(ctx)
		if err != nil {
			return err
		}
		all += took
		env.record(which+" manager: join to vote", "s", plain, took.Seconds())
	}
	env.record("three managers", "s", plain, all.Seconds())
	return nil
}

// A renewer is a member with a prepared renewal request.
type renewer struct {
	conn *grpc.ClientConn
	csr  []byte
}

// renewing measures the renewal of all members' certificates, each once.
func renewing(ctx context.Context, env *environment) (err error) {
	if env.fleet, err = joinMembers(ctx, env.swarm, env.agents); err != nil {
		return err
	}
	all := make([]renewer, env.agents)
	defer func() {
		for _, r := range all {
			if r.conn != nil {
				err = errors.Join(err, r.conn.Close())
			}
		}
	}()
	connects, cctx := errgroup.WithContext(ctx)
	connects.SetLimit(clients)
	for i, m := range env.fleet.members {
		connects.Go(func() (err error) {
			all[i], err = m.renewer(cctx)
			return err
		})
	}
	if err := connects.Wait(); err != nil {
		return err
	}
	return env.renew(ctx, all)
}

// renewer connects a member and prepares its request.
func (m *member) renewer(ctx context.Context) (r renewer, err error) {
	if r.conn, err = m.connect(ctx, m.managers.GetManagers()[0]); err != nil {
		return r, err
	}
	q := &controlv1.GetClusterRequest{}
	if err := r.conn.Invoke(ctx, "/skep.control.v1.Control/GetCluster", q, &controlv1.GetClusterResponse{}); err == nil {
		return r, fmt.Errorf("agent %d may read the cluster", m.number)
	} // the call opens the connection
	key, err := ca.NewKey()
	if err != nil {
		return r, err
	}
	r.csr, err = ca.NewCSR(key)
	return r, err
}

// renew renews the certificates with the given number of concurrent clients.
func (env *environment) renew(ctx context.Context, all []renewer) error {
	before, err := env.swarm.mark()
	if err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(clients)
	began := time.Now()
	for _, r := range all {
		g.Go(func() error {
			_, err := cav1.NewAuthorityClient(r.conn).Renew(ctx, &cav1.RenewRequest{Csr: r.csr})
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	took := time.Since(began)
	err = env.used(before, len(all), "certificate")
	env.record("certificates renewed", perSecond, rate, float64(len(all))/took.Seconds())
	return err
}

// idle measures a manager whose agents only send heartbeats, at the default interval.
func idle(ctx context.Context, env *environment) error {
	env.fleet.end()
	alone, err := env.swarm.managers[0].heap(ctx)
	if err != nil {
		return err
	}
	if err := env.fleet.begin(ctx, env.kind, env.dir); err != nil {
		return err
	}
	if err := ready(ctx, env.swarm, env.agents); err != nil {
		return err
	}
	u, err := env.measureIdle(ctx)
	if err != nil {
		return err
	}
	with, err := env.swarm.managers[0].heap(ctx)
	if err != nil {
		return err
	}
	env.record("manager's core", "%", cpu, core(u.cpu, env.pace.idle))
	env.record("heap and stacks an agent", "KiB", plain,
		(float64(with.LiveBytes+with.Stacks)-float64(alone.LiveBytes+alone.Stacks))/1024/float64(env.agents))
	env.record("goroutines an agent", "", plain, float64(with.Routines-alone.Routines)/float64(env.agents))
	return env.measureBaseline(ctx)
}

// batchInterval is how long a manager collects heartbeats to send them together at the
// heartbeat interval.
const batchInterval = 100 * time.Millisecond

// core returns the share of one CPU, in percent.
func core(used, during time.Duration) float64 { return 100 * used.Seconds() / during.Seconds() }

// measureIdle measures what the managers use without requests.
func (env *environment) measureIdle(ctx context.Context) (usage, error) {
	wait.Sleep(ctx, env.pace.settle)
	before, err := env.swarm.mark()
	if err != nil {
		return usage{}, err
	}
	wait.Sleep(ctx, env.pace.idle)
	return env.since(before)
}

// allAgentsDown reports whether all agents are down.
func (env *environment) allAgentsDown(ctx context.Context) (bool, error) {
	resp, err := env.swarm.control().ListNodes(ctx, &controlv1.ListNodesRequest{})
	return !slices.ContainsFunc(resp.GetNodes(), func(v *controlv1.NodeView) bool {
		return v.GetManager() == nil && v.GetNode().GetStatus().GetState() != modelv1.NodeState_NODE_STATE_DOWN
	}), err
}

// measureBaseline measures the components of an idle swarm's figure under the same conditions: a
// manager without connections, and an exchange of as many bytes as heartbeats need.
func (env *environment) measureBaseline(ctx context.Context) error {
	env.fleet.end()
	if env.pace.settle > 0 { // the short form only checks that this works
		if err := eventually(ctx, "every agent to be down", env.allAgentsDown); err != nil {
			return err
		}
	}
	u, err := env.measureIdle(ctx)
	if err != nil {
		return err
	}
	env.record("core of a manager alone", "%", cpu, core(u.cpu, env.pace.idle))
	bare, err := measureEcho(ctx, env.agents, clusterspec.DefaultHeartbeat, batchInterval, env.pace.idle)
	env.record("core of a bare TLS echo of as many beats", "%", cpu, core(bare, env.pace.idle))
	return err
}
