package portforward

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/access"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/tcpend"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A wire is one end of a stream. It reports each end as io.EOF, which must not pass for a clean end of the data.
type wire struct {
	cut     <-chan struct{}
	in, out chan proto.Message
}

func (w wire) Send(m any) error {
	message, _ := m.(proto.Message) // nil ends the stream
	select {
	case w.out <- proto.Clone(message):
		return nil
	case <-w.cut:
		return io.EOF
	}
}

func (w wire) Recv(m any) error {
	select {
	case next := <-w.in:
		if next != nil {
			proto.Merge(m.(proto.Message), next)
			return nil
		}
	case <-w.cut:
	}
	return io.EOF
}

type clientWire struct{ wire }

func (w clientWire) Send(m *controlv1.ForwardRequest) error { return w.wire.Send(m) }

func (w clientWire) Recv() (*controlv1.ForwardResponse, error) {
	m := &controlv1.ForwardResponse{}
	return m, w.wire.Recv(m)
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// socketPair returns the end of a program and that of Skep.
func socketPair(t *testing.T) (*tcpend.Conn, net.Conn) {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	program := must(tcpend.New(must(net.Dial("tcp", l.Addr().String()))))
	t.Cleanup(program.Close)
	return program, must(l.Accept())
}

// A link connects two programs through the relays of ctl and of the agent.
type link struct {
	client, server *tcpend.Conn
	container      exec.Controller
	cut            func()
	// await waits for both relays, and checks that they have closed their sockets.
	await func()
}

func newLink(t *testing.T) link {
	client, local := socketPair(t)
	server, remote := socketPair(t)
	host, task := exectest.NewHost(), id.New()
	host.SetScript(func(exec.Spec) exectest.Script {
		return exectest.Script{Dial: func(uint16) (net.Conn, error) { return remote, nil }}
	})
	agent := &access.Server{Runtime: host.Runtime(id.ID{}, id.ID{})}
	container := agent.Runtime.Task(exec.Spec{Task: task, Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{}}})
	ctx, cut := context.WithCancel(t.Context())
	must(0, errors.Join(container.Prepare(ctx), container.Start(ctx)))
	up, down := make(chan proto.Message), make(chan proto.Message)
	var relays sync.WaitGroup
	relays.Go(func() { relay(ctx, must(tcpend.New(local)), clientWire{wire{ctx.Done(), down, up}}, cut) })
	relays.Go(func() {
		w := wire{ctx.Done(), up, down}
		agent.Forward(ctx, must(proto.Marshal(&controlv1.ForwardStart{Ref: task.String(), Port: 80})), w)
		w.Send(nil)
	})
	return link{client, server, container, cut, func() {
		relays.Wait()
		if local.Close() == nil || remote.Close() == nil {
			t.Error("a socket has remained open")
		}
	}}
}

// transfer writes random parts, and then calls fault or closes its direction. It reports whether the reader has seen a clean end.
func transfer(t *testing.T, r *rand.Rand, noise []byte, from, to *tcpend.Conn, fault func()) (clean bool) {
	want := noise[r.IntN(1000):][:r.IntN(1<<(5*r.IntN(5)))]
	var writing sync.WaitGroup
	defer writing.Wait()
	writing.Go(func() {
		for rest := want; len(rest) > 0; {
			n, err := from.Write(rest[:1+r.IntN(len(rest))])
			if rest = rest[n:]; err != nil {
				return
			}
		}
		if fault != nil {
			fault()
		} else {
			from.CloseWrite()
		}
	})
	got, err := io.ReadAll(to)
	if !bytes.HasPrefix(want, got) {
		t.Errorf("the %d bytes that arrived are not the first of the %d that were sent", len(got), len(want))
	}
	if err == nil && (len(got) < len(want) || fault != nil) {
		t.Errorf("a clean end after %d of %d bytes; with a fault: %v", len(got), len(want), fault != nil)
	}
	return err == nil
}

func TestEachSideGetsAPrefixAndACleanEndOnlyAfterAllBytes(t *testing.T) {
	t.Parallel()
	noise := make([]byte, 2<<20)
	rand.NewChaCha8([32]byte{}).Read(noise)
	for seed := range uint64(200) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			l, r := newLink(t), rand.New(rand.NewPCG(seed, 0))
			ends := []*tcpend.Conn{l.client, l.server}
			r.Shuffle(2, func(i, j int) { ends[i], ends[j] = ends[j], ends[i] })
			fault := []func(){nil, l.cut, ends[0].Close}[r.IntN(3)]
			var directions sync.WaitGroup
			for i, own := range []func(){nil, fault} {
				directions.Go(func() {
					if !transfer(t, rand.New(rand.NewPCG(seed, uint64(1+i))), noise, ends[1-i], ends[i], own) && fault == nil {
						t.Error("a reset without a fault")
					}
				})
				if r.IntN(3) == 0 { // the other side answers only after the half-close
					directions.Wait()
				}
			}
			directions.Wait()
			l.await()
		})
	}
}

func TestACutResetsProgramsThatDoNotRead(t *testing.T) {
	t.Parallel()
	l := newLink(t)
	ends, failed := []*tcpend.Conn{l.client, l.server}, make(chan error)
	for _, c := range ends {
		go func() { _, err := c.Write(make([]byte, 128<<20)); failed <- err }()
	}
	for _, c := range ends {
		must(c.Read(make([]byte, 1)))
	}
	l.cut()
	l.await()
	for range ends {
		if err := <-failed; !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("got %v, want a reset", err)
		}
	}
}

func TestAnIdleClientKeepsNoSocketOfAnEndedTask(t *testing.T) {
	t.Parallel()
	l := newLink(t)
	l.server.CloseWrite()
	must(io.ReadAll(l.client))
	must(0, l.container.Shutdown(t.Context()))
	l.await()
}
