package volume

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/testenv"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// testSwarm issues the certificates of a swarm.
type testSwarm struct {
	id     id.ID
	issuer *issue.Issuer
}

func newTestSwarm(t *testing.T) *testSwarm {
	t.Helper()
	s := &testSwarm{id: id.New()}
	root, key, err := issue.NewRoot(s.id, time.Now())
	must(t, err)
	s.issuer, err = issue.New([][]byte{root}, key)
	must(t, err)
	return s
}

// certify returns the credential of a new worker.
func (s *testSwarm) certify(t *testing.T) *ca.Credential {
	t.Helper()
	key, err := ca.NewKey()
	must(t, err)
	csr, err := ca.NewCSR(key)
	must(t, err)
	public, err := ca.ParseCSR(csr)
	must(t, err)
	node := id.New()
	record, err := s.issuer.Prepare(ca.Profile{Cluster: s.id, Node: node, Role: modelv1.Role_ROLE_WORKER, Generation: 1, Lifetime: time.Hour}, public, time.Now())
	must(t, err)
	chain, err := s.issuer.Sign(s.id, node, record, csr)
	must(t, err)
	cred, err := ca.NewCredential(chain, key, s.issuer.Roots(), time.Now())
	must(t, err)
	return cred
}

// A testNode is a node whose Mover runs.
type testNode struct {
	*Mover
	peer *dispatchv1.VolumePeer
	end  func()
}

func newTestNode(t *testing.T, s *testSwarm) *testNode {
	t.Helper()
	cred, h := s.certify(t), &ca.Holder{}
	h.Set(cred)
	n := &testNode{Mover: NewMover(New(t.TempDir()), h, 0), peer: &dispatchv1.VolumePeer{
		Node: cred.Identity.Node.Bytes(), Keys: [][]byte{cred.Identity.KeySHA256[:]}, Address: "127.0.0.1",
	}}
	n.start(t)
	return n
}

// start runs the Mover until end is called, or the test ends.
func (n *testNode) start(t *testing.T) {
	t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	n.end = func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		ended <- nil
	}
	t.Cleanup(func() { n.end() })
	for {
		n.mu.Lock()
		runs := n.accepts
		n.mu.Unlock()
		if runs {
			return
		}
		runtime.Gosched()
	}
}

// A testMove is a move of the volume db between two nodes.
type testMove struct {
	from, to *testNode
	send     *dispatchv1.SendVolumeRequest
	receive  *dispatchv1.ReceiveVolumeRequest
	proxy    func(port uint32) uint32 // returns the port of a proxy; nil: none
}

// newTestMove returns a move of a volume with one file.
func newTestMove(t *testing.T, from, to *testNode) *testMove {
	t.Helper()
	x, move, task := id.New(), id.New().Bytes(), id.New()
	dir, err := from.volumes.Attach(t.Context(), task, exec.Volume{Name: "db", Labels: map[string]string{"tier": "data"}, Pin: &exec.Pin{ID: x}})
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, "table"), []byte("rows"), 0o600))
	must(t, from.volumes.Detach(t.Context(), task))
	return &testMove{
		from: from, to: to, send: &dispatchv1.SendVolumeRequest{Move: move, Name: "db", Id: x.Bytes(), To: to.peer},
		receive: &dispatchv1.ReceiveVolumeRequest{Move: move, From: from.peer, Volume: &modelv1.NodeVolume{Name: "db", Id: x.Bytes(), CreatedAt: 7e18, Labels: map[string]string{"tier": "data"}}},
	}
}

// copy repeats the requests, as the leader does, until the copy is complete.
func (m *testMove) copy(t *testing.T) error {
	t.Helper()
	for {
		sending, err := m.from.Send(t.Context(), m.send)
		if err != nil {
			return err
		}
		m.receive.Port = sending.GetPort()
		if m.proxy != nil {
			m.receive.Port = m.proxy(sending.GetPort())
		}
		got, err := m.to.Receive(t.Context(), m.receive)
		if err != nil || got.GetDone() {
			return err
		}
	}
}

// end ends the part of the old node.
func (m *testMove) end(t *testing.T) error {
	_, reason := m.from.Send(t.Context(), &dispatchv1.SendVolumeRequest{Move: m.send.GetMove(), End: true})
	return reason
}

func (m *testMove) run(t *testing.T) error {
	t.Helper()
	return errors.Join(m.copy(t), m.end(t))
}

// wantNothing fails the test if the node has any file of a volume.
func (n *testNode) wantNothing(t *testing.T) {
	t.Helper()
	if left, err := filepath.Glob(n.volumes.path("*")); err != nil || len(left) > 0 { // also names that begin with a dot
		t.Errorf("the node has %v, %v; want nothing", left, err)
	}
}

func TestAVolumeMovesToAnotherNode(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	s := newTestSwarm(t)
	m := newTestMove(t, newTestNode(t, s), newTestNode(t, s))
	if err := m.run(t); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(m.to.volumes.path("db", dataDir, "table")); string(text) != "rows" {
		t.Errorf("the other node has %q, %v", text, err)
	}
	listed, err := m.to.volumes.List(t.Context(), &dispatchv1.ListVolumesRequest{})
	if err != nil || len(listed.GetVolumes()) != 1 {
		t.Fatalf("volumes %v, %v, want one", listed, err)
	}
	if v := listed.GetVolumes()[0]; string(v.GetId()) != string(m.send.GetId()) || v.GetLabels()["tier"] != "data" || v.GetCreatedAt() != 7e18 {
		t.Errorf("volume %v, want that of the other node", v)
	}
	if len(m.to.volumes.Changed()) == 0 {
		t.Error("the managers do not learn of the volume")
	}
	if _, err := os.Stat(m.from.volumes.path("db", dataDir, "table")); err != nil {
		t.Errorf("the original: %v; only the managers may delete it", err)
	}

	m.send.Move = id.New().Bytes() // the first move was interrupted before its end
	m.receive.Move = m.send.GetMove()
	if err := m.run(t); err == nil || !strings.Contains(err.Error(), "still has old data of volume db") {
		t.Errorf("a second move: %v, want the old copy kept", err)
	}
}

// TestAMoveContinuesAfterTheRestartOfADaemon restarts one after the copy, before the managers know of it.
func TestAMoveContinuesAfterTheRestartOfADaemon(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	s := newTestSwarm(t)
	for name, restarted := range map[string]func(*testMove) *testNode{
		"old": func(m *testMove) *testNode { return m.from },
		"new": func(m *testMove) *testNode { return m.to },
	} {
		m := newTestMove(t, newTestNode(t, s), newTestNode(t, s))
		must(t, m.copy(t))
		restarted(m).end()
		restarted(m).start(t)
		if err := m.run(t); err != nil {
			t.Errorf("after a restart of the %s node: %v", name, err)
		}
		if text, err := os.ReadFile(m.to.volumes.path("db", dataDir, "table")); string(text) != "rows" {
			t.Errorf("after a restart of the %s node, the new one has %q, %v", name, text, err)
		}
	}
}

func TestNothingGetsAVolumeThatIsSent(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	s := newTestSwarm(t)
	m := newTestMove(t, newTestNode(t, s), newTestNode(t, s))
	old, err := m.from.volumes.Attach(t.Context(), id.ID{1}, exec.Volume{Name: "db"})
	must(t, err)
	m.send.Ended = [][]byte{id.ID{1}.Bytes()}
	must(t, m.copy(t))
	ctx, stop := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer stop()
	if _, err := m.from.volumes.Attach(ctx, id.ID{2}, exec.Volume{Name: "db"}); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a task got the volume %s after the copy: %v", old, err)
	}
	must(t, m.from.volumes.Detach(t.Context(), id.ID{1})) // does not wait for the end
	must(t, m.end(t))
	if _, err := m.from.volumes.Attach(t.Context(), id.ID{2}, exec.Volume{Name: "db"}); err != nil {
		t.Errorf("a task after the move: %v", err)
	}
}

func TestAVolumeIsSentWhenTheContainersOfRemovedTasksAreGone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, task := Mover{volumes: New(t.TempDir())}, id.New()
		_, err := m.volumes.Attach(t.Context(), task, exec.Volume{Name: "db", Pin: &exec.Pin{ID: id.New()}})
		must(t, err)
		must(t, m.awaitDetach(t.Context(), "db", [][]byte{task.Bytes()}))
		if err := m.awaitDetach(t.Context(), "db", nil); err == nil || !strings.Contains(err.Error(), "in use by task "+task.String()) {
			t.Errorf("a volume with a container: %v", err)
		}
		time.AfterFunc(time.Second, func() { _ = m.volumes.Detach(context.Background(), task) })
		must(t, m.awaitDetach(t.Context(), "db", nil))
	})
}

// A cutProxy forwards TLS records to a node, and then closes the connection.
type cutProxy struct {
	records int // limit; negative: none
	count   int // records of the last connection
	ended   chan struct{}
}

// start returns the port of a proxy for one connection.
func (p *cutProxy) start(t *testing.T, port uint32) uint32 {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	p.count, p.ended = 0, make(chan struct{})
	go func() {
		defer close(p.ended)
		defer l.Close()
		client, err := l.Accept()
		if err != nil {
			return
		}
		defer client.Close()
		node, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", net.JoinHostPort("127.0.0.1", fmt.Sprint(port)))
		if err != nil {
			return
		}
		defer node.Close()
		go func() { _, _ = io.Copy(node, client) }() // ends with the connections
		for header := make([]byte, 5); p.records < 0 || p.count < p.records; p.count++ {
			if _, err := io.ReadFull(node, header); err != nil {
				return
			}
			body := io.LimitReader(node, int64(header[3])<<8|int64(header[4]))
			if _, err := io.Copy(client, io.MultiReader(bytes.NewReader(header), body)); err != nil {
				return
			}
		}
	}()
	return uint32(l.Addr().(*net.TCPAddr).Port)
}

// TestABrokenConnectionLeavesNothing also cuts the end of the archive, where TLS reports no error.
func TestABrokenConnectionLeavesNothing(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	s, p := newTestSwarm(t), &cutProxy{records: -1}
	newMove := func() *testMove {
		m := newTestMove(t, newTestNode(t, s), newTestNode(t, s))
		must(t, os.WriteFile(m.from.volumes.path("db", dataDir, "blob"), make([]byte, 1<<20), 0o600))
		at := uint32(0) // the requests of a move need one connection
		m.proxy = func(port uint32) uint32 {
			if at == 0 {
				at = p.start(t, port)
			}
			return at
		}
		return m
	}
	must(t, newMove().run(t))
	<-p.ended
	all := p.count
	for _, p.records = range []int{0, 1, all / 2, all - 3, all - 2} { // the last three are the end of the archive, and that of TLS
		m := newMove()
		if err := m.run(t); err == nil {
			t.Errorf("%d of %d records: the move succeeded", p.records, all)
		}
		<-p.ended
		m.to.wantNothing(t)
		m.proxy, m.send.Move = nil, id.New().Bytes()
		m.receive.Move = m.send.GetMove()
		if err := m.run(t); err != nil {
			t.Errorf("a second move after %d of %d records: %v", p.records, all, err)
		}
	}
}

func TestAFullDiskLeavesNothing(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	s := newTestSwarm(t)
	m := newTestMove(t, newTestNode(t, s), newTestNode(t, s))
	must(t, os.WriteFile(m.from.volumes.path("db", dataDir, "blob"), make([]byte, 1<<20), 0o600))
	must(t, unix.Mount("tmpfs", m.to.volumes.dir, "tmpfs", 0, "size=256k"))
	t.Cleanup(func() { must(t, unix.Unmount(m.to.volumes.dir, unix.MNT_DETACH)) })
	if err := m.run(t); err == nil || !strings.Contains(err.Error(), "no space left on device") || strings.Contains(err.Error(), "send volume") {
		t.Errorf("%v, want only the reason", err)
	}
	m.to.wantNothing(t)
	if text, err := os.ReadFile(m.from.volumes.path("db", dataDir, "table")); string(text) != "rows" {
		t.Errorf("the original: %q, %v", text, err)
	}
}

// TestOnlyTheTwoNodesOfAMoveAreConnected has another node in the place of one of them.
func TestOnlyTheTwoNodesOfAMoveAreConnected(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	s := newTestSwarm(t)
	stranger := newTestNode(t, newTestSwarm(t))
	for name, change := range map[string]func(*testMove){
		"another node of the swarm waits":    func(m *testMove) { m.receive.From = newTestNode(t, s).peer },
		"another node of the swarm connects": func(m *testMove) { m.to = newTestNode(t, s) },
		"a node of another swarm connects":   func(m *testMove) { m.to, m.send.To = stranger, stranger.peer },
		"the certificate of one was replaced": func(m *testMove) {
			m.send.To = &dispatchv1.VolumePeer{Node: m.to.peer.GetNode(), Keys: [][]byte{make([]byte, 32)}}
		},
	} {
		m := newTestMove(t, newTestNode(t, s), newTestNode(t, s))
		change(m)
		if err := m.run(t); err == nil {
			t.Errorf("%s: the volume was sent", name)
		}
		m.to.wantNothing(t)
	}
}

func TestAnInterruptedMoveLeavesNothing(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	s := newTestSwarm(t)
	m := newTestMove(t, newTestNode(t, s), newTestNode(t, s))
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0") // a node that accepts and then hangs
	must(t, err)
	defer l.Close()
	m.receive.Port = uint32(l.Addr().(*net.TCPAddr).Port)
	ctx, stop := context.WithCancel(t.Context())
	accepted := make(chan net.Conn, 1)
	go func() {
		conn, _ := l.Accept()
		stop()
		accepted <- conn
	}()
	if got, err := m.to.Receive(ctx, m.receive); !errors.Is(err, context.Canceled) {
		t.Fatalf("receive from a node that hangs: %v, %v, want no result", got, err)
	}
	if conn := <-accepted; conn != nil {
		defer conn.Close()
	}
	if left, err := filepath.Glob(m.to.volumes.path(receivingPrefix + "*")); len(left) != 1 {
		t.Errorf("incomplete copies %v, %v, want one", left, err)
	}
	if names, err := m.to.volumes.names(); len(names) > 0 {
		t.Errorf("volumes %v, %v, want none before the copy is complete", names, err)
	}
	m.to.end()
	m.to.wantNothing(t)

	must(t, os.MkdirAll(m.to.volumes.path(receivingPrefix+"killed", dataDir), 0o700)) // as a killed daemon leaves it
	m.to.start(t)
	m.to.wantNothing(t)
	m.to.end()
	if _, err := m.to.Receive(t.Context(), m.receive); err == nil || !strings.Contains(err.Error(), "the node is starting or stopping") {
		t.Errorf("receive while the node stops: %v", err)
	}
}

func TestANodeSendsAndReceivesOnlyTheNamedVolume(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	s := newTestSwarm(t)
	for want, change := range map[string]func(m *testMove) error{
		"its data is missing on this node": func(m *testMove) error { m.send.Id = id.New().Bytes(); return nil },
		"no such file or directory":        func(m *testMove) error { m.send.Name = "none"; return nil },
		"already has another volume db": func(m *testMove) error {
			_, err := m.to.volumes.Create(t.Context(), &dispatchv1.CreateVolumeRequest{Name: "db"})
			return err
		},
		"already has the directory": func(m *testMove) error { return os.MkdirAll(m.to.volumes.path("db", dataDir), 0o700) },
		"mounts a file system": func(m *testMove) error {
			r, err := m.from.volumes.read("db")
			r.Options = map[string]string{"type": "tmpfs", "device": "tmpfs"}
			return errors.Join(err, m.from.volumes.write("db", r))
		},
	} {
		m := newTestMove(t, newTestNode(t, s), newTestNode(t, s))
		must(t, change(m))
		before, err := m.to.volumes.names()
		must(t, err)
		if err := m.run(t); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
		if after, err := m.to.volumes.names(); !slices.Equal(before, after) {
			t.Errorf("%s: volumes %v, %v, want %v", want, after, err, before)
		}
	}
}
