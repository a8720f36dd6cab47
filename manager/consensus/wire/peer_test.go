package wire

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/id"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"
)

// testHandler is a handler that records its calls.
type testHandler struct {
	mu          sync.Mutex
	steps       []*raftpb.Message
	unreachable int
	snapFailed  int
}

func (h *testHandler) Step(_ context.Context, m *raftpb.Message) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.steps = append(h.steps, m)
	return nil
}
func (h *testHandler) ReceiveSnapshot(context.Context, *raftpb.Message, io.Reader) error { return nil }
func (h *testHandler) OpenSnapshot(*raftpb.Message) (io.ReadCloser, error)               { return nil, io.EOF }
func (h *testHandler) NewestSnapshot(uint64) (*raftpb.Snapshot, io.ReadCloser, error) {
	return nil, nil, io.EOF
}
func (h *testHandler) ReportUnreachable(uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.unreachable++
}
func (h *testHandler) ReportSnapshot(_ uint64, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !ok {
		h.snapFailed++
	}
}
func (h *testHandler) PeerGone(uint64) {}

// serve runs a transport of member 2 and returns a client for it.
func serve(t *testing.T, hello *rpcv1.Hello, h *testHandler) raftv1.RaftClient {
	t.Helper()
	tr := New(Config{RaftID: 2, Hello: func() *rpcv1.Hello { return hello }, FIPS: hello.GetFips, FeatureLevel: hello.GetFeatureLevel, Log: slog.New(slog.DiscardHandler)})
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := grpc.NewServer()
	raftv1.RegisterRaftServer(srv, tr.Server())
	go func() { _ = srv.Serve(lis) }()
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan struct{})
	tr.mu.Lock()
	tr.handler = h // Run also sets it, but maybe after the first call
	tr.mu.Unlock()
	go func() { defer close(done); _ = tr.Run(ctx, h) }()
	conn, err := grpc.NewClient("passthrough:///"+lis.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = conn.Close()
		srv.Stop()
		stop()
		<-done
	})
	return raftv1.NewRaftClient(conn)
}

func TestInvalidStreamsAreRefused(t *testing.T) {
	t.Parallel()
	good := &rpcv1.Hello{Cluster: id.New().Bytes(), History: id.New().Bytes(), Fips: true, FeatureLevel: 2}
	other := func(change func(*rpcv1.Hello)) *rpcv1.Hello {
		h := proto.CloneOf(good)
		change(h)
		return h
	}
	message := func(from uint64) []byte {
		data, err := proto.Marshal(&raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: &from, To: new(uint64(2))})
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	h := &testHandler{}
	client := serve(t, good, h)
	for name, tt := range map[string]struct {
		first *raftv1.StreamRequest
		want  string
	}{
		"another cluster":                  {&raftv1.StreamRequest{From: 1, To: 2, Hello: other(func(h *rpcv1.Hello) { h.Cluster = id.New().Bytes() })}, "another cluster"},
		"another history":                  {&raftv1.StreamRequest{From: 1, To: 2, Hello: other(func(h *rpcv1.Hello) { h.History = id.New().Bytes() })}, "force-new-cluster"},
		"not in FIPS mode":                 {&raftv1.StreamRequest{From: 1, To: 2, Hello: other(func(h *rpcv1.Hello) { h.Fips = false })}, "ctl daemon --fips"},
		"too old for the feature level":    {&raftv1.StreamRequest{From: 1, To: 2, Hello: other(func(h *rpcv1.Hello) { h.FeatureLevel = 0 })}, "install the same version on all managers"},
		"for another member":               {&raftv1.StreamRequest{From: 1, To: 3, Hello: good}, "is for member"},
		"without a sender":                 {&raftv1.StreamRequest{To: 2, Hello: good}, "from member"},
		"from itself":                      {&raftv1.StreamRequest{From: 2, To: 2, Hello: good}, "from member"},
		"with a message of another member": {&raftv1.StreamRequest{From: 1, To: 2, Hello: good, Messages: [][]byte{message(3)}}, "names sender"},
		"with an invalid message":          {&raftv1.StreamRequest{From: 1, To: 2, Hello: good, Messages: [][]byte{{0xff}}}, "decode message from member"},
	} {
		s, err := client.Stream(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Send(tt.first); err != nil {
			t.Fatal(err)
		}
		for err == nil {
			_, err = s.Recv()
		}
		if !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %q", name, err, tt.want)
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.steps) != 0 {
		t.Errorf("%d messages of refused streams were delivered, want 0", len(h.steps))
	}
}

// TestTheAddressOfAnOpenStreamIsUsed checks that the address that a peer sent on an
// open stream takes precedence over its record. Without a stream the record applies.
func TestTheAddressOfAnOpenStreamIsUsed(t *testing.T) {
	t.Parallel()
	hello := &rpcv1.Hello{Cluster: id.New().Bytes(), History: id.New().Bytes()}
	tr := New(Config{RaftID: 2, Hello: func() *rpcv1.Hello { return hello }, Log: slog.New(slog.DiscardHandler)})
	tr.handler = &testHandler{}
	conn, err := grpc.NewClient("passthrough:///"+listen(t, tr), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	openStream := func(address string, hello *rpcv1.Hello) (hangUp context.CancelFunc) {
		ctx, stop := context.WithCancel(t.Context())
		s, err := raftv1.NewRaftClient(conn).Stream(ctx)
		if err != nil {
			t.Fatal(err)
		}
		_ = s.Send(&raftv1.StreamRequest{From: 1, To: 2, Hello: hello, Address: address}) // Recv returns the refusal
		_, _ = s.Recv()
		return stop
	}
	at := func() string {
		tr.mu.Lock()
		defer tr.mu.Unlock()
		return tr.peers[1].address
	}
	tr.SetPeer(1, "10.0.0.1:2377")
	openStream("", hello)()
	openStream("nonsense", hello)()
	openStream("10.0.0.66:2377", &rpcv1.Hello{Cluster: hello.GetCluster(), History: id.New().Bytes()})()
	if got := at(); got != "10.0.0.1:2377" {
		t.Errorf("peer address = %s after streams without a valid address or history, want 10.0.0.1:2377", got)
	}
	openStream("10.0.0.7:2377", hello)()
	until(t, func() bool { return at() == "10.0.0.1:2377" })
	old := openStream("10.0.0.8:2377", hello)
	end := openStream("10.0.0.9:2377", hello)
	old()
	tr.SetPeer(1, "10.0.0.1:2377") // its record, read from the log
	if got := at(); got != "10.0.0.9:2377" {
		t.Errorf("peer address = %s, want the one from its newest stream", got)
	}
	end()
	until(t, func() bool { return at() == "10.0.0.1:2377" })
}

// TestAMemberWithoutRecordIsForgottenWithItsStream checks that a member is not dialled forever if it was
// removed before this one had its record.
func TestAMemberWithoutRecordIsForgottenWithItsStream(t *testing.T) {
	t.Parallel()
	tr := New(Config{RaftID: 2})
	known := func() bool {
		tr.mu.Lock()
		defer tr.mu.Unlock()
		return tr.peers[1] != nil
	}
	first := tr.setStreamAddress(1, "10.0.0.1:2377")
	second := tr.setStreamAddress(1, "10.0.0.1:2377")
	first()
	if !known() {
		t.Error("the member was forgotten while its newer stream was open")
	}
	second()
	if known() {
		t.Error("the member is still known after its last stream")
	}
	third := tr.setStreamAddress(1, "10.0.0.1:2377")
	tr.SetPeer(1, "10.0.0.1:2377")
	third()
	if !known() {
		t.Error("a member with a record was forgotten")
	}
}

// TestAProcessIsGoneWhenItsPortIsClosed checks that a process counts as dead only when
// its port refuses connections. Its connections may break earlier.
func TestAProcessIsGoneWhenItsPortIsClosed(t *testing.T) {
	t.Parallel()
	refused := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	for name, tt := range map[string]struct {
		reset int   // connections that are reset before they are accepted
		dying int   // later connections that are accepted and then closed
		then  error // error of the next attempt; nil: it is accepted and stays open
		want  bool
	}{
		"closed already":               {0, 0, refused, true},
		"closed during the attempts":   {2, 0, refused, true},
		"closed after a while":         {1, 3, refused, true},
		"listens":                      {0, 0, nil, false},
		"accepts and closes each time": {0, 1 << 20, nil, false},
		"resets each time":             {1 << 20, 0, nil, false},
		"does not answer":              {0, 0, context.DeadlineExceeded, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			tries := 0
			tr := New(Config{RaftID: 2, Probe: func(context.Context, string) (net.Conn, error) {
				tries++
				ours, theirs := net.Pipe()
				t.Cleanup(func() { _ = theirs.Close() })
				switch {
				case tries <= tt.reset:
					return nil, &net.OpError{Op: "dial", Err: syscall.ECONNRESET}
				case tries <= tt.reset+tt.dying:
					return ours, theirs.Close()
				case tt.then != nil:
					return nil, tt.then
				}
				return ours, nil
			}})
			began := time.Now()
			if got := newPeer(tr, 1, "x").portClosed(t.Context()); got != tt.want {
				t.Errorf("%s: gone %v, want %v", name, got, tt.want)
			}
			if took := time.Since(began); took > probeTimeout {
				t.Errorf("%s: probed for %v, want at most %v", name, took, probeTimeout)
			}
		})
	}
}

// TestAReturningPeerIsDialledAtOnce checks that a peer's new stream ends the delay
// before the next dial, which grows while the peer is unreachable. An election may depend
// on the peer.
func TestAReturningPeerIsDialledAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hello := &rpcv1.Hello{Cluster: id.New().Bytes(), History: id.New().Bytes()}
		dials := 0
		tr := New(Config{
			RaftID: 2, Hello: func() *rpcv1.Hello { return hello }, Log: slog.New(slog.DiscardHandler),
			Dial: func(context.Context, uint64, string) (*grpc.ClientConn, error) {
				dials++
				return nil, errors.New("connection refused")
			},
		})
		tr.SetPeer(1, "10.0.0.1:2377")
		ctx, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { _ = tr.Run(ctx, &testHandler{}) })
		time.Sleep(10 * time.Second) // virtual time
		synctest.Wait()
		before := dials
		tr.peerConnected(1)
		synctest.Wait()
		if dials != before+1 {
			t.Errorf("%d dials after the peer connected, want one more than %d", dials, before)
		}
		stop()
		wg.Wait()
	})
}

func TestHeartbeatsAreSentFirstAndQueuesAreBounded(t *testing.T) {
	t.Parallel()
	tr := New(Config{RaftID: 1, Log: slog.New(slog.DiscardHandler)})
	p := newPeer(tr, 2, "x")
	h := &testHandler{}
	app := &raftpb.Message{Type: raftpb.MsgApp.Enum(), Entries: []*raftpb.Entry{{Data: make([]byte, 1<<20)}}}
	p.send(app, h)
	if h.unreachable != 1 {
		t.Error("a message to a peer without a stream was not reported")
	}
	p.setUp()
	for range 30 {
		p.send(app, h)
	}
	if h.unreachable < 10 || p.bytes > queueBytes {
		t.Errorf("%d bytes are queued, %d messages were reported as lost", p.bytes, h.unreachable)
	}
	p.send(&raftpb.Message{Type: raftpb.MsgHeartbeat.Enum()}, h)
	if got := p.take(); len(got) == 0 || got[0].GetType() != raftpb.MsgHeartbeat {
		t.Errorf("the frame starts with %v, want the heartbeat", got)
	}
	snap := &raftpb.Message{Type: raftpb.MsgSnap.Enum()}
	p.send(snap, h)
	p.send(snap, h)
	if h.snapFailed != 1 {
		t.Errorf("%d snapshots were reported as failed, want 1", h.snapFailed)
	}
}
