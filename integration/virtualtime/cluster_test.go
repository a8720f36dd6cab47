package virtualtime

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/node"
	"github.com/skep-project/skep/node/metrics"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A cluster is a set of hosts on one network, in one synctest bubble.
type cluster struct {
	t     *testing.T
	net   *network
	hosts []*host
	log   *logRecorder
	// repairs end the faults of disks. A daemon cannot close its log before.
	repairs []func()
	// observer receives the changes of the state from each manager that starts later. May be nil.
	observer store.Observer
	// dataPath gives a router and a port for metrics to each daemon that starts later. May be nil.
	dataPath *dataPath
}

// A host is a machine with a disk, containers, an address and the daemon.
type host struct {
	c    *cluster
	name string
	addr string // without port
	disk string
	// containers outlive the daemon.
	containers *exectest.Host
	// former lists the nodes under whose ids the host ran containers before.
	former []exec.Spec
	boots  int
	fips   bool // the daemon reports FIPS 140-3 mode
	// The commands are real programs. Virtual time stands still while one runs.
	backupCommand, unlockCommand, unlockSaveCommand string
	// plugin is the socket of the CSI plugins of the host.
	plugin atomic.Pointer[bufconn.Listener]

	id    id.ID
	stack *stack
	cc    *grpc.ClientConn
	stop  context.CancelFunc
	ended chan error
	down  chan struct{} // closed when the host shuts down
}

// inBubble runs a test with its own cluster in virtual time.
func inBubble(t *testing.T, test func(t *testing.T, c *cluster)) {
	t.Helper()
	testenv.Slow(t)
	inQuickBubble(t, test)
}

// inQuickBubble is inBubble for the stories that "make test" runs too. Each takes about a second.
func inQuickBubble(t *testing.T, test func(t *testing.T, c *cluster)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, net: newNetwork(), log: newLogRecorder(t)}
		defer c.end()
		test(t, c)
	})
}

// end kills every daemon. An orderly stop would announce itself to managers that have
// stopped too.
func (c *cluster) end() {
	for _, repair := range c.repairs {
		repair()
	}
	for _, h := range c.hosts {
		h.kill()
	}
	for _, h := range c.hosts {
		h.await()
	}
}

// host adds a machine whose daemon runs and belongs to no swarm.
func (c *cluster) host(name string) *host {
	c.t.Helper()
	h := &host{
		c: c, name: name, addr: fmt.Sprintf("10.0.0.%d", len(c.hosts)+1), disk: c.t.TempDir(),
		containers: exectest.NewHost(),
	}
	c.hosts = append(c.hosts, h)
	time.Sleep(time.Duration(7*len(c.hosts)+6) * time.Millisecond) // gives each host's timers another phase
	h.boot()
	h.start()
	return h
}

// boot gives the host a new boot id.
func (h *host) boot() {
	time.Sleep(time.Millisecond) // virtual; managers compare the time of a boot with that of the reports before it
	h.boots++
	text := fmt.Sprintf("%-13.13s-%022d", h.addr, h.boots)
	if err := os.WriteFile(filepath.Join(h.disk, "boot_id"), []byte(text), 0o600); err != nil {
		h.c.t.Fatal(err)
	}
}

// start runs the daemon with the state on the disk and returns when it responds.
func (h *host) start() {
	t := h.c.t
	t.Helper()
	h.await()
	s := h.c.net.stack(h.addr)
	ctx, stop := context.WithCancel(t.Context())
	h.stack, h.stop, h.ended, h.down = s, stop, make(chan error, 1), make(chan struct{})
	began := make(chan struct{})
	cfg := node.Config{
		StateDir: filepath.Join(h.disk, "state"), RunDir: filepath.Join(h.disk, "run"),
		Hostname: h.name, BootIDFile: filepath.Join(h.disk, "boot_id"), FIPS: h.fips, BackupCommand: h.backupCommand,
		UnlockCommand: h.unlockCommand, UnlockSaveCommand: h.unlockSaveCommand,
		Environment: &node.Environment{Listen: s.listen, ListenUnix: s.listen, Dial: s.dial, Interfaces: s.interfaces, Runtime: h.runtime, Observer: h.c.observer},
		HostDown:    h.down, Log: h.c.log.loggerOf(h.name),
	}
	if h.c.dataPath != nil {
		cfg.Environment.Router, cfg.Metrics = h.c.dataPath.connect(h), must(metrics.ParseAddress(h.metricsPort()))
	}
	containers := h.containers
	cfg.Environment.BeforeJournalWrite = func() error { return containers.AwaitJournal(ctx) } // a hung write is lost with the daemon
	go func() { h.ended <- node.Run(ctx, cfg, func() { close(began) }) }()
	select {
	case <-began:
	case err := <-h.ended:
		t.Fatalf("%s: start the daemon: %v", h.name, err)
	}
	var err error
	socket := filepath.Join(cfg.RunDir, "ctl.sock")
	h.cc, err = rpc.DialUnix(socket, grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return s.dialUnix(socket) }))
	if err != nil {
		t.Fatal(err)
	}
}

// kill ends the daemon's process at once. Its containers continue. The network discards
// anything the dead process still sends, and only the next start waits for its
// goroutines.
func (h *host) kill() {
	h.stack.kill()
	h.stop()
	_ = h.cc.Close()
}

// shutdown stops the daemon in order, as systemd does.
func (h *host) shutdown() {
	h.stop()
	h.await()
	h.stack.kill()
	_ = h.cc.Close()
}

// powerOff shuts the host down, as systemd does, and returns when its daemon has ended.
func (h *host) powerOff() {
	close(h.down)
	h.await()
	h.stack.kill()
	_ = h.cc.Close()
	h.containers.Reboot()
}

// await returns when the last daemon of the host has ended.
func (h *host) await() {
	if h.ended == nil {
		return
	}
	if err := <-h.ended; err != nil {
		h.c.t.Logf("%s: the daemon ended with %v", h.name, err)
	}
	h.ended = nil
}

// port returns the address and port of the host's manager.
func (h *host) port() string { return h.addr + ":2377" }

func (h *host) control() controlv1.ControlClient { return controlv1.NewControlClient(h.cc) }
func (h *host) local() localv1.LocalClient       { return localv1.NewLocalClient(h.cc) }

// init creates the swarm.
func (h *host) init(spec *modelv1.ClusterSpec) {
	h.c.t.Helper()
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	resp, err := h.local().Init(ctx, &localv1.InitRequest{AdvertiseAddr: h.addr, ListenAddr: h.addr, Spec: spec})
	if err != nil {
		h.c.t.Fatalf("init on %s: %v", h.name, err)
	}
	h.id = mustID(h.c.t, resp.GetNode())
	h.checkActive("created")
}

// checkActive checks that a new member reports itself as one right after the command
// returns.
func (h *host) checkActive(how string) {
	h.c.t.Helper()
	if state := h.info().GetState(); state != localv1.State_STATE_ACTIVE {
		h.c.t.Errorf("%s has %s a swarm and is %v, want active", h.name, how, state)
	}
}

// join joins through a manager.
func (h *host) join(via *host, role modelv1.Role) {
	t := h.c.t
	t.Helper()
	ctx, stop := h.c.within(30 * time.Second)
	defer stop()
	token, err := via.control().GetJoinToken(ctx, &controlv1.GetJoinTokenRequest{Role: role})
	if err != nil {
		t.Fatalf("token for %s: %v", h.name, err)
	}
	resp, err := h.local().Join(ctx, &localv1.JoinRequest{
		Token: token.GetToken(), Remotes: []string{via.addr}, AdvertiseAddr: h.addr, ListenAddr: h.addr,
	})
	if err != nil {
		t.Fatalf("join %s: %v", h.name, err)
	}
	if resp.GetRole() != role {
		t.Fatalf("%s joined as %v, want %v", h.name, resp.GetRole(), role)
	}
	h.id = mustID(t, resp.GetNode())
	h.checkActive("joined")
}

func (c *cluster) within(d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(c.t.Context(), d)
}

func mustID(t *testing.T, b []byte) id.ID {
	t.Helper()
	x, err := id.FromBytes(b)
	if err != nil {
		t.Fatal(err)
	}
	return x
}
