package virtualtime

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	ctl "github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// cutPower ends a host without a word to its peers: their connections stay open.
func (h *host) cutPower() {
	h.c.net.isolate(h.addr, true)
	h.kill()
}

// userOf returns the context of an operator that has all managers and uses first.
func userOf(ms []*host, first *host) *contextstore.Context {
	ms[0].ready(len(ms))
	who := ms[0].user("alice", asOperator, 0)
	for who.Managers = nil; len(who.Managers.GetManagers()) < len(ms); time.Sleep(time.Second) {
		who = ms[0].updateManagers(who)
	}
	who.Last = first.port()
	return who
}

func TestRemoteCallLeavesAManagerWithoutPower(t *testing.T) {
	read := func(ctx context.Context, api *ctl.Conn) error { _, err := countNodes(ctx, api); return err }
	change := func(ctx context.Context, api *ctl.Conn) error { return createRemotely(ctx, api, "web") }
	for _, tt := range []struct {
		name     string
		managers int
		lost     []int // the client uses the first one; 0 is the leader
		call     func(context.Context, *ctl.Conn) error
		most     time.Duration
	}{
		{"a read at a follower", 3, []int{1}, read, 500 * time.Millisecond},
		{"a read at the leader", 3, []int{0}, read, 3 * time.Second},
		{"a read while two of five are lost", 5, []int{1, 2}, read, 500 * time.Millisecond},
		{"a change at a follower", 3, []int{1}, change, 2500 * time.Millisecond},
		{"a change at the leader", 3, []int{0}, change, 3 * time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(tt.managers, nil)
				api := c.remoteClient(userOf(ms, ms[tt.lost[0]]))
				defer api.Close()
				ctx, stop := c.within(time.Minute)
				defer stop()
				if err := read(ctx, api); err != nil {
					t.Fatal(err)
				}
				for _, i := range tt.lost {
					ms[i].cutPower()
				}
				began := time.Now()
				if err := tt.call(ctx, api); err != nil || time.Since(began) > tt.most {
					t.Errorf("got %v after %v, want an answer within %v", err, time.Since(began), tt.most)
				}
			})
		})
	}
}

func TestChangeWithALostAnswerIsMadeOnce(t *testing.T) {
	inQuickBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		api := c.remoteClient(userOf(ms, ms[1]))
		defer api.Close()
		ctx, stop := c.within(5 * time.Second)
		defer stop()
		if _, err := countNodes(ctx, api); err != nil {
			t.Fatal(err)
		}
		c.net.hold(ms[1].addr, "10.0.0.99", true)
		if err := createRemotely(ctx, api, "web"); err != nil {
			t.Errorf("got %v, want the result of the first attempt", err)
		}
	})
}

func TestRemoteStreamLeavesAManagerWithoutPower(t *testing.T) {
	inQuickBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		api := c.remoteClient(userOf(ms, ms[1]))
		defer api.Close()
		ctx, stop := c.within(time.Minute)
		defer stop()
		var cut time.Time
		streams, continued := 0, errors.New("a second stream has answered")
		err := ctl.Follow(ctx, api, controlv1.ControlClient.WatchEvents, &controlv1.WatchEventsRequest{}, time.Minute, ctl.Listener[controlv1.WatchEventsResponse]{
			Begin: func() { streams++ },
			Handle: func(*controlv1.WatchEventsResponse) error {
				if streams > 1 {
					return continued
				}
				if cut.IsZero() {
					time.Sleep(10 * time.Second) // the manager answers some probes
					ms[1].cutPower()
					cut = time.Now()
				}
				return nil
			},
		})
		if took := time.Since(cut); !errors.Is(err, continued) || took < time.Second || took > 3*time.Second {
			t.Errorf("got %v after %v, want a second stream after 1 to 3 s", err, took)
		}
	})
}

func TestRemoteClientKeepsItsManager(t *testing.T) {
	const client = "10.0.0.99"
	pause := func(c *cluster, d time.Duration, hosts ...*host) {
		for _, h := range hosts {
			c.net.split(client, h.addr, true)
			time.AfterFunc(d, func() { c.net.split(client, h.addr, false) })
		}
	}
	for name, call := range map[string]func(context.Context, *cluster, []*host, *ctl.Conn) error{
		"while a read waits for a node": func(ctx context.Context, c *cluster, ms []*host, api *ctl.Conn) error {
			ms[2].cutPower()
			began := time.Now()
			_, err := ctl.Read(ctx, api, controlv1.ControlClient.CheckNodeNetwork, &controlv1.CheckNodeNetworkRequest{Ref: ms[2].name})
			if took := time.Since(began); took < 3*time.Second || ctl.Retryable(err) {
				return fmt.Errorf("the check of a lost node ended after %v: %w", took, err)
			}
			return nil
		},
		"during a short pause in a change": func(ctx context.Context, c *cluster, ms []*host, api *ctl.Conn) error {
			if err := createRemotely(ctx, api, "first"); err != nil { // it reads the feature level, and a read has less patience
				return err
			}
			pause(c, 1500*time.Millisecond, ms[1])
			return createRemotely(ctx, api, "web")
		},
		"while no other manager answers": func(ctx context.Context, c *cluster, ms []*host, api *ctl.Conn) error {
			pause(c, 5*time.Second, ms[1])
			c.net.split(client, ms[0].addr, true)
			c.net.split(client, ms[2].addr, true)
			_, err := countNodes(ctx, api)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(3, nil)
				who, stack := userOf(ms, ms[1]), c.net.stack(client)
				var conns atomic.Int32
				dial := func(ctx context.Context, address string) (net.Conn, error) {
					conn, err := stack.dial(ctx, address)
					if err == nil {
						conns.Add(1)
					}
					return conn, err
				}
				streams := iostreams.Streams{Out: io.Discard, Err: io.Discard}
				api := ctl.New(streams.WithDefaults(), ctl.Managers(who)).WithRemote(ctl.Remote{UserContext: who, Dial: dial})
				defer api.Close()
				ctx, stop := c.within(time.Minute)
				defer stop()
				if _, err := countNodes(ctx, api); err != nil {
					t.Fatal(err)
				}
				if err := call(ctx, c, ms, api); err != nil || conns.Load() != 1 {
					t.Errorf("got %v with %d connections, want an answer on the first one", err, conns.Load())
				}
			})
		})
	}
}

// A slowConn receives 50 KB/s and sends 20 KB/s. It does not delay other connections, as on a link that is shared fairly.
type slowConn struct{ net.Conn }

func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 1000)])
	time.Sleep(time.Duration(n) * 20 * time.Microsecond)
	return n, err
}

func (c slowConn) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(len(b)) * 50 * time.Microsecond)
	return c.Conn.Write(b)
}

// TestALongMessageOnASlowLinkIsNoSilence: a probe or its answer waits behind the message.
func TestALongMessageOnASlowLinkIsNoSilence(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		who, stack := userOf(ms, ms[1]), c.net.stack("10.0.0.99")
		dial := func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := stack.dial(ctx, address)
			if err != nil {
				return nil, err
			}
			return slowConn{conn}, nil
		}
		streams := iostreams.Streams{Out: io.Discard, Err: io.Discard}
		api := ctl.New(streams.WithDefaults(), ctl.Managers(who)).WithRemote(ctl.Remote{UserContext: who, Dial: dial})
		defer api.Close()
		ctx, stop := c.within(time.Minute)
		defer stop()
		large := &modelv1.ContainerSpec{Image: "alpine", Env: []string{"A=" + strings.Repeat("a", 100_000)}}
		create := &controlv1.CreateServiceRequest{RequestId: ctl.RequestID(), Spec: replicated("web", 0), Template: &modelv1.TaskTemplate{Container: large}}
		if _, err := ctl.Change(ctx, api, controlv1.ControlClient.CreateService, create); err != nil {
			t.Fatal(err)
		}
		if _, err := ctl.Read(ctx, api, controlv1.ControlClient.GetService, &controlv1.GetServiceRequest{Ref: "web"}); err != nil {
			t.Error(err)
		}
	})
}
