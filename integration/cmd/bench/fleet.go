package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/agent"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/agent/session"
	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/version"
	"github.com/skep-project/skep/internal/wait"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// joiners is how many agents join at once.
const joiners = 64

// A member is one simulated node with its credential. It has its own loopback address, so
// that managers see as many hosts as nodes.
type member struct {
	number   int
	holder   *ca.Holder
	managers *cav1.ManagerList
	// lastAck is when a manager last confirmed that the leader had received a heartbeat, in
	// Unix nanoseconds.
	lastAck atomic.Int64
	dials   atomic.Int64 // counts its connections
	beats   heartbeatTimes
	worker  *light // nil for a real agent
	// sessions counts the sessions of all its light agents. The leader ignores a session whose counter is not the highest.
	sessions atomic.Uint64
}

// A fleet is a set of agents in this process.
type fleet struct {
	members []*member
	stop    context.CancelFunc
	running sync.WaitGroup
}

// joinMembers joins n members with the token.
func joinMembers(ctx context.Context, s *swarm, n int) (*fleet, error) {
	token, err := s.joinToken(ctx)
	if err != nil {
		return nil, err
	}
	f := &fleet{members: make([]*member, n)}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(joiners)
	for i := range n {
		g.Go(func() (err error) {
			f.members[i], err = join(ctx, s, token, i)
			return err
		})
	}
	return f, g.Wait()
}

// join joins one member. If a manager limits the rate of joins, it waits and retries.
func join(ctx context.Context, s *swarm, token ca.Token, number int) (*member, error) {
	m := &member{number: number, holder: &ca.Holder{}}
	key, err := ca.NewKey()
	if err != nil {
		return nil, err
	}
	all := s.addresses()
	for {
		r, err := client.Enroll(ctx, client.Join{
			Token: token, Key: key, Remotes: []string{all[number%len(all)]}, Hostname: fmt.Sprintf("agent%d", number), Dial: m.dial,
		})
		if err == nil {
			m.holder.Set(r.Credential)
			m.managers = r.Managers
			return m, nil
		}
		if !canRetryJoin(err) {
			return nil, fmt.Errorf("agent %d: %w", number, err)
		}
		if !wait.Sleep(ctx, time.Second) {
			return nil, fmt.Errorf("agent %d: %w", number, err)
		}
	}
}

// dial connects from the member's own address.
func (m *member) dial(ctx context.Context, address string) (net.Conn, error) {
	m.dials.Add(1)
	n := m.number + 1
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, byte(1+n>>16), byte(n>>8), byte(n))}}
	return d.DialContext(ctx, "tcp", address)
}

// connect connects an agent to a manager of its list.
func (m *member) connect(_ context.Context, to *cav1.Manager) (*grpc.ClientConn, error) {
	node, err := id.FromBytes(to.GetNode())
	if err != nil {
		return nil, err
	}
	return rpc.Dial(to.GetAddress(), rpc.ClientTLS(m.holder, rpc.Peer{Node: node}), append(rpc.WithDialer(m.dial), rpc.WithLongConnect(), grpc.WithStreamInterceptor(m.interceptStream))...)
}

// interceptStream records when heartbeats are acknowledged.
func (m *member) interceptStream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, cc, method, opts...)
	return recordingStream{stream, m}, err
}

// recordingStream wraps an agent's stream to a manager.
type recordingStream struct {
	grpc.ClientStream
	member *member
}

// RecvMsg receives a message and records its acknowledgement.
func (s recordingStream) RecvMsg(msg any) error {
	err := s.ClientStream.RecvMsg(msg)
	if resp, ok := msg.(*dispatchv1.SessionResponse); ok && err == nil && resp.GetHeartbeat() != 0 {
		s.member.lastAck.Store(time.Now().UnixNano())
		s.member.beats.acknowledged(resp.GetHeartbeat())
	}
	return err
}

// SendMsg sends a message and records its heartbeat.
func (s recordingStream) SendMsg(msg any) error {
	if req, ok := msg.(*dispatchv1.SessionRequest); ok {
		s.member.beats.sent(req)
	}
	return s.ClientStream.SendMsg(msg)
}

func (m *member) node() id.ID { return m.holder.Get().Identity.Node }

// hello returns the member's Hello message. Each member reports its own machine.
func (m *member) hello() *rpcv1.Hello {
	return &rpcv1.Hello{
		Version: version.Version, FeatureLevel: version.FeatureLevel,
		Cluster: m.holder.Get().Identity.Cluster.Bytes(), Node: m.node().Bytes(),
		Boot: m.node().Bytes(), Incarnation: id.New().Bytes(),
	}
}

func (m *member) description() *modelv1.NodeDescription {
	return &modelv1.NodeDescription{
		Hostname: fmt.Sprintf("agent%d", m.number), Os: "linux", Architecture: "amd64", Version: version.Version,
		FeatureLevel: version.FeatureLevel,
		Resources:    &modelv1.Resources{NanoCpus: 64e9, MemoryBytes: 256 << 30},
		WireguardKey: slices.Concat(m.node().Bytes(), m.node().Bytes()), // a node without a key gets no task in a network
	}
}

// begin starts the agents of all members, light or real.
func (f *fleet) begin(ctx context.Context, kind, dir string) error {
	ctx, f.stop = context.WithCancel(ctx)
	for _, m := range f.members {
		run, err := m.light()
		if kind == realAgents {
			run, err = m.real(dir)
		}
		if err != nil {
			return fmt.Errorf("agent %d: %w", m.number, err)
		}
		f.running.Go(func() { _ = run(ctx) }) // the scenario fails later if an agent has ended
	}
	return nil
}

// end stops the agents.
func (f *fleet) end() {
	if f.stop != nil {
		f.stop()
		f.running.Wait()
	}
}

// waitAcknowledged waits until the leader has acknowledged a heartbeat of every agent after the
// given time. The state Ready alone may be out of date.
func (f *fleet) waitAcknowledged(ctx context.Context, after time.Time) error {
	return eventually(ctx, "the leader to acknowledge a heartbeat of every agent", func(context.Context) (bool, error) {
		return !slices.ContainsFunc(f.members, func(m *member) bool { return m.lastAck.Load() <= after.UnixNano() }), nil
	})
}

// light returns an agent that uses the complete session protocol and does no work.
func (m *member) light() (func(context.Context) error, error) {
	w := &light{sessions: &m.sessions, managers: m.managers, known: map[id.ID]modelv1.TaskState{}}
	c, err := session.New(session.Config{Worker: w, Dial: m.connect, Hello: m.hello(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	w.report, m.worker = c.Report, w
	c.Describe(m.description())
	return c.Run, nil
}

// real returns the complete agent, with a runtime that finishes every operation at once.
func (m *member) real(dir string) (func(context.Context) error, error) {
	who := m.holder.Get().Identity
	a, err := agent.New(agent.Config{
		Cluster: who.Cluster, Node: who.Node, Runtime: exectest.NewHost().Runtime(who.Cluster, who.Node),
		StateDir: filepath.Join(dir, fmt.Sprintf("a%d", m.number)), KEK: sealed.NewSecret(make([]byte, 32)),
		Dial: m.connect, Managers: m.managers, Hello: m.hello(), Description: m.description(), Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return nil, err
	}
	return a.Run, nil
}

// ready waits until the API reports n agents as ready. It retries during an election, as
// a user would.
func ready(ctx context.Context, s *swarm, n int) error {
	for began := time.Now(); ; {
		asked := time.Now()
		resp, err := s.control().ListNodes(ctx, &controlv1.ListNodesRequest{})
		if err != nil && !isRetryable(err) {
			return err
		}
		have := 0
		for _, v := range resp.GetNodes() {
			if v.GetManager() == nil && v.GetNode().GetStatus().GetState() == modelv1.NodeState_NODE_STATE_READY {
				have++
			}
		}
		if have >= n {
			return nil
		}
		if time.Since(began) > 2*time.Minute {
			return errors.Join(fmt.Errorf("%d of %d agents are ready after two minutes", have, n), err)
		}
		if !wait.Sleep(ctx, rest(began, asked)) {
			return errors.Join(ctx.Err(), fmt.Errorf("%d of %d agents are ready", have, n))
		}
	}
}

// isRetryable reports whether to retry a failed request, because there is currently no leader.
func isRetryable(err error) bool { return errdefs.IsUnavailable(err) }
